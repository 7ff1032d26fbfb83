"""Unmodified reference peers against the node's core or their own introducers, in virtual time.

The peers run in Node.js, where their clock, random numbers, sockets and ciphers are replaced. The
NATs are modelled, and no socket is opened. A seed repeats a run exactly, also on a busy machine.

populations   who takes part, behind which NAT, and what happens to them
users         populations of any size: the users of one application
habits        what applications add, on the advice of the manual
runner        runs a population, and steps the node's core on request of main.mjs
process       the processes of main.mjs, which all runs share
watched       a node that restarts as a real one does, and tells what became of each event
outcome       counts what a run has lost

main.mjs      one run: the members arrive and talk
member.mjs    an application of the reference peer
instances.mjs an instance of socket-relay.js for each member
age.mjs       caches that begin with the events of earlier hours
servers.mjs   the two kinds of server
network.mjs   hosts, NATs and sockets
names.mjs     the DNS
clock.mjs     virtual time
tasks.mjs     the running program, and a hash that takes a task
storage.mjs   localStorage, and an IndexedDB whose commits take 10 ms
standins.mjs  seeded random numbers, ciphers that cost nothing, and faster built-ins
pipe.mjs      the connection to the runner
"""

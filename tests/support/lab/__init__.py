"""A NAT laboratory: hosts and routers in network namespaces, with real peers inside.

The modules, bottom up:

requirements  what the laboratory needs from the machine, and the loud skip where it is missing
namespaces    network namespaces, the links between them, and their certain end
nat           the kinds of NAT, as nftables rules
link          links with delay, loss and a rate limit
world         an internet with introducers and sites behind NATs
networks      sites with blocked UDP, a small MTU, IPv6 or NAT64
capture       every datagram that a host sends or gets, with its time
trace         what those datagrams say
programs      programs inside a namespace that speak lines of JSON
clients       peers under test: one more kind of client is one more entry there
introducers   the indexed peers that the clients know
pairing       two clients behind two NATs with the same introducers, and sessions of both
attempt       one try: both become ready, meet and talk; what it showed
model         populations of reference peers in virtual time, and what they lose
population    such a population behind the kernel's NATs
scene         servers and applications (talker) with default settings, names and clocks
"""

"""Tests and measurements in the NAT laboratory of tests/support/lab.

`python -m tests.lab` prints the matrix; docs/internals/paths.md explains it. The modules, bottom up:

recovery      how long two peers need after a change of address
disruptions   the table of recovery times
matrix        many tries of many pairs, and their figures
log           tries in a file, for runs in pieces
"""

"""The manual's promises about disks, lost events and forged proofs, in both clients.

These tests use only public interfaces and plain loopback, so they all belong to `make test`.
"""

"""Reaches the network: the running core, bootstrap nodes, fallbacks and the LAN."""

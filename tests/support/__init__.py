"""What several folders of tests share. Each layer imports only those before it:

base      waiting, ports, seeds, and what the machine allows
wire      the protocols, as the tests and the reference peer speak them
core      the compiled core in the process of a test
servers   the node, the gateway, the HTTP service and NATS
lab       network namespaces, NATs and lossy links
clients   Python, Node.js, browsers and the last release
"""

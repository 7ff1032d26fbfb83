"""Protocol: drives a core with sockets and one thread for each identity.

The loop does not use these features of the kernel:

    io_uring       It saves system calls, which up to 64 datagrams already share. Many hardened
                   systems disable it.
    AF_XDP         It bypasses routing and the firewall, needs privileges, and gains little on
                   virtual network cards.
    SO_BUSY_POLL   It occupies a core even when the node is idle.
    SO_REUSEPORT   Each core would know only its own peers, so introductions would need a shared
                   table.
"""

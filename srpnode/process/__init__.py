"""Whole server: what node, gateway and HTTP service all use, and the files that they exchange.

The node publishes its entries and access rules, and the other two publish their status:

    exchange.py          writes such a file, and checks its shape on reading; start here
    status_files.py      the shapes of both status files
    gateway.py           the gateway's status, and the file with the access rules
    access_rules.py      what those rules mean
    service.py           the HTTP service's status, and the listing of the node's entries
    history_clients.py   who is connected to history
    follower.py          how the gateway and the HTTP service follow a reload

The other files connect a process to its machine:

    journal.py, failure.py         the log, and the error that ends a process
    crash.pyx, crash_handler.c     the report of a fatal signal
    systemd.py, signals.py         readiness, the watchdog, kept descriptors and signals
    state_dir.py, state_files.py   the state directory, and its small JSON files
    disk_thread.py                 waits for a disk that may be stalled
    certificate.py                 the gateway's certificate in its state directory
    interfaces.py, own_names.py    the machine's addresses, and the one to advertise
    tcp_ports.py                   listening TCP ports
    machine.py                     the available memory and disk space
    units.py                       numbers for people
"""

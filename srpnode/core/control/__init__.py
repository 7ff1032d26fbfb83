"""What passes between the core and its driver, besides datagrams and the time.

Commands go in, and the driver runs them between two batches of datagrams. Events come out.

    commands.pxd     the list of commands, and the layout of their data
    execution.pxd    executes each command
    inspection.pxd   the commands that only describe peers, for `srpnode peers`
    traffic.pxd      counts what the node relays for each peer, for the same command
    events.pxd       the ring of events, for the application and the journal

node.pyx packs the commands and unpacks the events for Python.
"""

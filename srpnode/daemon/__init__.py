"""Node: its process, saved state, health and control socket. Start at main_loop.py.

Each layer imports only those below it:

    main_loop.py   builds all parts, and serves signals, requests and timers
    commands/      What can an operator ask? The control socket, the metrics port and reloads.
    health/        Is the server well? Conditions, metrics, and the tests of `srpnode check`.
    node/          What runs? One worker for each identity, the archive, and the links.
    state/         What survives a restart? Keys, blocks, known peers and traffic.
    status.py      declares each field of the status, and names the file that fills it

A start: main_loop.py locks the state directory, loads the keys, builds the parts and opens the
control socket. node/identities.py then starts a node/worker.py for each [[listen]]. A worker has
its own sockets, core and thread. node/archive_keeper.py adds the two threads of srpnode/archive.
Once all workers serve, the main loop tells systemd, while the archive may still be opening.

A reload: SIGHUP and the command both call commands/reload.py, which lists the steps. The cores get
their new settings from apply_policy() in node/identities.py, and the archive from its keeper.

A request for the status: commands/control.py reads it, and commands/handlers.py passes it to
_make_status() in main_loop.py. There health/collector.py collects the facts, and
health/conditions.py judges them. health/metrics.py writes the same status for Prometheus.
"""

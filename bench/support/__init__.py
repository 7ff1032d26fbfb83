"""What the programs of bench/ share or start: servers, clients, pages and the load in C."""

"""Whether the server is well: conditions, metrics, and the tests of `srpnode check`."""

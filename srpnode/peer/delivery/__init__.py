"""Takes each event from emit() to a confirmation or a report."""

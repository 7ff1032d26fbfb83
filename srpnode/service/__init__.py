"""The HTTP service: bootstrap entries, WebSockets and pages behind one URL."""

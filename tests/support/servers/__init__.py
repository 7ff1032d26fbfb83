"""The node, the gateway, the HTTP service and NATS, running for a test."""

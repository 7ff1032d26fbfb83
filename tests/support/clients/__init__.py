"""Clients under test: Python, Node.js, browsers and the last release."""

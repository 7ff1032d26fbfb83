"""Clients under test: Python, Node.js, browsers and earlier releases."""

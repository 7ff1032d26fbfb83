"""The gateway for browsers: README.md is the contract with pages."""

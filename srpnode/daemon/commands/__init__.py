"""The control socket, and the commands that the running node serves on it."""

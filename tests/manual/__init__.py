"""The code of the tutorial and the guides runs as it is printed."""

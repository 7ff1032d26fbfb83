"""A small scenario for the simulator."""

TOML = """
title = "small"
duration_s = 40
[peers]
count = 12
lifetime_s = 60
start_over_s = 2
[publish]
start_s = 15
every_s = 5
watch_s = 5
"""

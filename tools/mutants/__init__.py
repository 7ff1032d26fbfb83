"""Finds the conditions of the core's guards that can be removed without a failing test.

switches.py makes each condition removable at run time, and tree.py compiles such a copy of the
source. search.py runs the tests there, and results.py keeps what they have shown.
"""

"""Runs handlers in subprocesses. pool.py is the worker's side, and main.py is the subprocess's."""

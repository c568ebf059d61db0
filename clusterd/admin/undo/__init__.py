"""Rolls back a command that was interrupted. The files of a join are in clusterd/state/file_swap.py."""

"""Rolls back interrupted commands. clusterd/state/file_swap.py saves and restores the files that a join replaces."""

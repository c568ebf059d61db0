"""Rolls back an interrupted join and restores the previous files."""

"""Parses the files that describe guests, their storages and their jobs. No I/O."""

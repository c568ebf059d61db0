"""Workflows on the files of the tree: their history, the quarantine, and restoring earlier versions."""

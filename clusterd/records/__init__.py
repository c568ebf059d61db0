"""Encodes and decodes the records that a node keeps in its state files. This is a core: it does no I/O."""

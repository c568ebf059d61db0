"""Delivers messages to all nodes in the same order, using links, encryption, the Totem ring and process groups."""

"""Defines passwords, tokens, users and sessions, for the node and for the programs that use it."""

"""Implements the commands for users, API tokens, keys and certificates."""

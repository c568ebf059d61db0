"""Workflows on users, API tokens, keys and certificates."""

"""Backs up guests, and restores them."""

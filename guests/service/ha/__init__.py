"""Provides high availability: it keeps the fencer running, and restarts the guests of a failed node."""

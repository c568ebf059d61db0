"""Assesses a cluster's health: its problems, whether it has quorum, and which failures it can survive."""

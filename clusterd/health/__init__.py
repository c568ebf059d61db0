"""Judges the state of a cluster: its problems, its verdict, and which failures it survives."""

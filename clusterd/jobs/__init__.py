"""Holds the work that both commands and the daemon need done. The daemon runs each job in a process of its own."""

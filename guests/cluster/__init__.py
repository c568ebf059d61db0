"""Handles the cluster side of guests: their configuration files, the nodes' state reports, and remote calls."""

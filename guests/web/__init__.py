"""Adds pages, dialogs, problems and metrics for guests to the web interface."""

"""Installs, starts and stops the processes of a node."""

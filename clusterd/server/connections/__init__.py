"""Serves the local socket: connections, permissions and streams."""

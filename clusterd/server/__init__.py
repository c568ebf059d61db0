"""Serves the local socket: its connections, the handlers of its operations, and joining hosts."""

"""Serves the local socket: manages connections, handles operations and admits joining hosts."""

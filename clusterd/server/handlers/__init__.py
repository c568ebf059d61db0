"""Handles the operations of the local socket."""

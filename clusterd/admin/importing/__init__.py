"""Moves a running cluster from corosync and pmxcfs to clusterd, and back."""

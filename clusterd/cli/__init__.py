"""Implements clusterctl. root.py lists the commands, and each subfolder has those of one topic."""

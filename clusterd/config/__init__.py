"""Parses, checks and edits corosync.conf and datacenter.cfg."""

"""Keeps replicas of guests' local disks on other nodes."""

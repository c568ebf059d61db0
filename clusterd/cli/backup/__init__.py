"""Implements `clusterctl backup` and `restore`."""

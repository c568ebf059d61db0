"""Implements `clusterctl arbiter` and `qnetd`."""

"""Implements `clusterctl config`."""

"""Implements `clusterctl node`."""

"""Implements `clusterctl lock`."""

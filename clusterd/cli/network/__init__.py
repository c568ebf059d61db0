"""Implements `clusterctl link check`."""

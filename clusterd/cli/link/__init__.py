"""Implements `clusterctl link`."""

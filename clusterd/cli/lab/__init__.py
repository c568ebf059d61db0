"""Implements `clusterctl lab`, which runs test clusters on one host."""

"""Implements the commands on the cluster as a whole: `create`, `join`, `leave`, `recover`, `status` and others."""

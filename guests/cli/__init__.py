"""Adds the commands `clusterctl guest` and `qm`."""

"""Adds the commands `clusterctl guest`, `clusterctl ha`, `clusterctl storage` and `qm`."""

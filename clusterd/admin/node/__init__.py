"""The workflows of `clusterctl node`."""

"""The workflows of `clusterctl config`."""

"""The workflows of `clusterctl arbiter`."""

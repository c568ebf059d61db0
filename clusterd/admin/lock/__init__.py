"""The workflows of `clusterctl lock`."""

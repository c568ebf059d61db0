"""The workflows of `clusterctl link`."""

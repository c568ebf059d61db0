"""The workflows of `clusterctl lab` that need more than clusterd/lab/."""

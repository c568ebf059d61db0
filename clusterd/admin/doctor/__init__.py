"""`clusterctl doctor`: checks this node and suggests fixes."""

"""Shares guests between nodes: their files in the tree, reports of their states, and calls between processes."""

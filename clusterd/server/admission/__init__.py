"""Admits new nodes: checks the joining host, measures its network and adds it to the configuration."""

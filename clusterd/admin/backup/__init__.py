"""Backs up the cluster's files and configuration, and restores them."""

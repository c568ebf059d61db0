"""Migrates a guest to another node, running or not. ARCHITECTURE.md walks through the steps."""

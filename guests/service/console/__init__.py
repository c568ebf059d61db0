"""Connects users to guests' consoles and serial consoles."""

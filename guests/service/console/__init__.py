"""Connects users to guests' graphical and serial consoles."""

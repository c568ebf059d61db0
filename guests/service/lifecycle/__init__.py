"""Creates, changes, starts, stops and destroys guests."""

"""Commands that give people and programs access to the web interface."""

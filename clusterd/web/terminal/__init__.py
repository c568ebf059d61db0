"""clusterd-terminal: runs `login` for a terminal in the web interface."""

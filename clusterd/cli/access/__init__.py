"""Commands for the web interface: its address, users, API tokens and certificates."""

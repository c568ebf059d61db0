"""clusterd-web: the HTTPS service for browsers, monitoring programs and joining hosts."""

"""clusterd-guests: the service that manages the guests of one node."""

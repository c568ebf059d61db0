"""clusterd-qnetd: the arbiter, which runs on a separate host and casts an extra quorum vote for clusters."""

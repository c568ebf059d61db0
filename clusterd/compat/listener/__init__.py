"""clusterd-compat: accepts connections from programs written for corosync or pmxcfs, and passes them to the daemon."""

"""The setup page, on which the user of a new host creates a cluster or joins one."""

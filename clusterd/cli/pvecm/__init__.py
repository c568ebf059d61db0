"""Implements pvecm, the command line of Proxmox VE, for clusterd."""

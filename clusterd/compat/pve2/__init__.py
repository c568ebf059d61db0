"""Implements pmxcfs's IPC service, which Proxmox VE's programs use in addition to the mounted tree."""

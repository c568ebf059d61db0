"""Runs QEMU on this host: its command line, its process, its monitor, its disks and its network devices."""

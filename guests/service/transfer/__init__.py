"""Sends disks from one QEMU to another, for migration, replication and backups."""

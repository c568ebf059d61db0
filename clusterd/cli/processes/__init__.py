"""Implements the commands that install, start and inspect this host's programs."""

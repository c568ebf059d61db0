"""Runs virtual machines on the nodes of a cluster. See docs/how-to/run-a-guest.md.

A guest's file in the tree alone says which node may run it. Moving that file, on condition of its revision, is the one
decisive step of a migration, of a takeover and of an automatic restart.
"""

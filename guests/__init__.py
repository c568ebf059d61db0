"""Runs virtual machines on the nodes of a cluster. See docs/how-to/run-a-guest.md.

The location of a guest's file in the tree decides which node may run the guest. A migration, a takeover and an
automatic restart each take effect in one step: a compare-and-set that moves this file.
"""

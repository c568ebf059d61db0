"""Runs virtual machines on the nodes of a cluster. See docs/how-to/run-a-vm.md.

The directory that contains a guest's configuration file determines which node may run the guest. Migrations, recoveries
and automatic failovers all take effect atomically, through a compare-and-set that moves this file.
"""

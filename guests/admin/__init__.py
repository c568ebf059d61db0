"""Contains the workflows for guests. Each one runs operations on the nodes and reports its steps, but never prints."""

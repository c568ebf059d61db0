"""Holds the workflows for guests. They ask the nodes' services for operations, report steps and never print."""

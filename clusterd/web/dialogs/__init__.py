"""The dialogs of the web interface: forms that run a workflow with the permissions of their user."""

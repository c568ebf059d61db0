"""The worker process, which runs one workflow from clusterd/admin/ with the permissions of a web interface user."""

"""The process that runs one workflow of clusterd/admin/ for a page, with the rights of the page's user."""

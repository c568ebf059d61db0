"""Keeps a module path from version 0.3.0 that other packages still import. The code is now in clusterd/admin/."""

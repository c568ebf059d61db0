"""Keeps a name of version 0.3.0 that other packages use. The code is in clusterd/admin/."""

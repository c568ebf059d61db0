"""Compiles the cores, creates wheels, and generates the blocking client.

This package is imported as `compile`: venv.sh puts the folder above it on the path. That folder must not become a
package itself, because it would hide PyPI's `packaging` from pytest and setuptools.
"""

"""Adds what pyproject.toml cannot express: unit files and compiled libraries become part of the package."""

import shutil
from pathlib import Path

from setuptools import Distribution, find_packages, setup
from setuptools.command.build_py import build_py

SHARED = list(
    Path().glob("*.so")
)  # what compiled cores have in common lies beside the packages (packaging/compile/wheel.py)


class Product(Distribution):
    def has_ext_modules(self):
        return bool(SHARED)


class WithShared(build_py):
    def run(self):
        super().run()
        for library in SHARED:
            shutil.copy(library, self.build_lib)


setup(
    distclass=Product,
    cmdclass={"build_py": WithShared},
    packages=[*find_packages(include=["guests*", "clusterd*", "transport*", "quorum*", "cfs*"]), "clusterd.systemd"],
    package_dir={"clusterd.systemd": "systemd"},
)

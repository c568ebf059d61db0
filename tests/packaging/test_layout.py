"""The folder packaging/ has the name of a library that pytest and setuptools need."""

from importlib.machinery import PathFinder
from sysconfig import get_path

from compile.copies import ROOT


def test_the_folder_does_not_hide_the_library() -> None:
    found = PathFinder.find_spec("packaging", [str(ROOT), get_path("purelib")])
    assert found is not None
    assert found.origin == f"{get_path('purelib')}/packaging/__init__.py"

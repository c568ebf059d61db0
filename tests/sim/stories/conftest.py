"""Runs each test with a `story` argument as a story: afterwards its cluster recovers and all checkers run."""

from __future__ import annotations

import pytest

from tests.sim.stories.counts import KEY
from tests.sim.stories.story import Story


@pytest.fixture
def story(request: pytest.FixtureRequest) -> Story:
    return Story(request.node.name)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run the story to its end within the test, so that a violation found there fails this test."""
    story = pyfuncitem.funcargs.get("story")
    if not isinstance(story, Story):
        return None
    broken = story.run(pyfuncitem.obj, **pyfuncitem.callspec.params if hasattr(pyfuncitem, "callspec") else {})
    for count in story.fork.counts:
        pyfuncitem.user_properties.append((KEY, f"{pyfuncitem.name}: {count}"))
    if broken is not None:
        pytest.fail(f"at {broken.at:.3f} s: {broken}", pytrace=False)
    return True

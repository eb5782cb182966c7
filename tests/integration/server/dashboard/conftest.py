import pytest


@pytest.fixture
def page(tab):
    """The module's tab. A script's error or a breach of the page's policy fails the test."""
    yield tab
    problems, tab.problems[:] = tab.problems[:], []
    assert problems == []

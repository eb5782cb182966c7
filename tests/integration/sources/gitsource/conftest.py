import itertools

import pytest

from edgek.api.kinds.gitsource import GitSourceSpec
from edgek.sources.gitsource import git
from tests.support.services.gitserver import Repository


@pytest.fixture
def repo(tmp_path):
    return Repository(tmp_path / "site")


@pytest.fixture
def checkout(repo, tmp_path):
    """Returns the commit's id and its folder."""
    numbers = itertools.count()

    async def checkout(url=f"file://{repo.path}", secret=None, **fields):
        into = tmp_path / f"work {next(numbers)}" / "tree"
        into.parent.mkdir()
        return await git.checkout(GitSourceSpec(url=url, **fields), secret or {}, into), into

    return checkout

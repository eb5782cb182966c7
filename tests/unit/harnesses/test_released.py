"""The release's modules run on today's in the simulation, so what they name must still exist."""

import ast
from types import ModuleType

import pytest

from tests.simulation.cluster import released
from tests.support import release

LOADED = (
    "controllers.partition.home",
    "controllers.scheduler.controller",
    released.QUEUE,
    released.PART_TIME,
)


@pytest.mark.skipif(not release.is_available(), reason="the release is not in git's history")
@pytest.mark.parametrize("name", LOADED)
def test_a_module_of_the_release_finds_each_name_that_it_takes_from_another(name):
    names = vars(released.module(release.LAST, name))
    missing = {
        ast.unparse(node)
        for node in ast.walk(ast.parse(released.source_of(release.LAST, name)))
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and isinstance(owner := names.get(node.value.id), ModuleType)
        and not hasattr(owner, node.attr)
    }
    assert missing == set()

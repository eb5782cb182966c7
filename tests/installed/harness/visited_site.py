"""The site of real applications as a fixture, and what its visitor has stored."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.installed.conftest import RUNNING
from tests.site.site import Site, lacking


@pytest.fixture
def site(rigs) -> Iterator[Site]:
    if reason := lacking():
        pytest.skip(reason)
    site = Site(f"test{os.getpid()}-site")
    RUNNING.append(site.one)
    yield site
    RUNNING.remove(site.one)
    site.down()


def missing(site: Site, project: str) -> set[str]:
    return {write.name for write in site.missing(project)}


def acknowledged(site: Site, project: str) -> list[str]:
    return [write.name for write in site.log(project).acknowledged()]

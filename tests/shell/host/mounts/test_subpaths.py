"""volumes.subpaths: what is asked of root, and what is refused before anything is asked."""

import errno
from pathlib import Path
from types import SimpleNamespace

import pytest

from edgek.config import Config
from edgek.errors import ConfigError, Unavailable
from edgek.host.mounts import subpaths
from edgek.host.mounts.model import Mount, PathRefused, SubPath
from edgek.host.mounts.rootwork import RootWork
from edgek.host.mounts.subpaths import bind_sub_paths
from tests.support.pods.podman_rig import Done, FakeRoot

CONFIG = Config(node_name="n", run_dir=Path("/run/test"))


def mount(path, *, expands=False, makes=True):
    return Mount("/data", Path("/volume"), False, SubPath(path, expands, makes))


async def bind(helper, *mounts, pid=7, **env):
    root = RootWork(helper, lambda: pid)
    return await bind_sub_paths(mounts, env, CONFIG, "u-1", "main", root)


async def test_parts_are_asked_for_at_once_and_whole_volumes_not_at_all():
    helper, whole = FakeRoot(), Mount("/etc/hosts", Path("/h"), True)
    got = await bind(
        helper, whole, mount("a//b/./c/"), mount("$(POD)/x", expands=True, makes=False), POD="web-0"
    )
    place = Path("/run/test/pods/u-1/sub-path/main")
    assert got == (whole, Mount("/data", place / "0", False), Mount("/data", place / "1", False))
    assert [(r["path"], r["make"]) for r in helper.asked] == [("a/b/c", True), ("web-0/x", False)]
    assert await bind(None, whole) == (whole,)


@pytest.mark.parametrize(
    ("path", "value", "words"),
    [
        ("$(NO)", "", 'missing value for "NO"'),
        ("$(POD)/x", "/etc", "must not be an absolute path"),
        ("$(POD)/x", "..", "must not contain '..'"),
        ("a/$(POD)", "../..", "must not contain '..'"),
    ],
)
async def test_variables_lead_nowhere_else(path, value, words):
    helper = FakeRoot()
    with pytest.raises(ConfigError, match=words):
        await bind(helper, mount(path, expands=True), POD=value)
    assert helper.asked == []


async def test_what_root_says_is_told():
    helper = FakeRoot()
    helper.refuse = "a leads out of the volume"
    with pytest.raises(PathRefused, match="failed to prepare subPath a: a leads out"):
        await bind(helper, mount("a"))
    with pytest.raises(Unavailable, match="not created its user namespace"):
        await bind(helper, mount("a"), pid=None)
    with pytest.raises(ConfigError, match="without the helper"):
        await bind_sub_paths([mount("a")], {}, CONFIG, "u", "main", None)


async def test_a_folder_that_has_become_a_link_is_named_as_the_cause():
    async def ask(requests):
        return [{"errno": errno.ELOOP, "error": "/volume has become a link"}]

    with pytest.raises(PathRefused) as refusal:
        await subpaths._ask([{"path": ""}], SimpleNamespace(ask=ask))
    assert refusal.value.facts == {"cause": "Folder"}


async def test_a_helper_that_fails_is_told_of_in_its_last_words():
    class Broken:
        async def run_in_mntns(self, *_, **__):
            return Done(b"Traceback ...", 1)

    with pytest.raises(Unavailable, match=r"exit code 1: Traceback"):
        await bind(Broken(), mount("a"))

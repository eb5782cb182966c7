"""An answer that takes a while ends with any permission that its handler has relied on."""

from contextlib import asynccontextmanager

import pytest
import trio

from edgek.errors import Forbidden
from edgek.server import app, guard
from edgek.server.http.messages import Query, Reply, Request, Stream
from edgek.server.http.slow_answer import slow_answer
from edgek.server.native.recovery import projects
from edgek.server.volumes import point_files
from edgek.server.volumes.other_points import require_administrator
from edgek.util import progress
from tests.support.server.rolekit import NATIVE, binding, cluster, path

SHOP = f"{NATIVE}/projects/shop"
EDITOR, VIEWER = binding("ed", "edit"), binding("ed", "view")
ADMINISTRATOR = binding("ed", "cluster-admin", "")


@pytest.fixture(autouse=True)
def _quick_checks(monkeypatch):
    monkeypatch.setattr(guard, "RECHECK_S", 0.01)


def as_ed(target, method="GET"):
    where, _, query = target.partition("?")
    return Request(method, where, Query.parse(query), headers={"impersonate-user": "ed"})


async def endless(_send):
    await trio.sleep_forever()


async def discard(_data):
    await trio.lowlevel.checkpoint()


async def goes_on(stream):
    with trio.move_on_after(20 * guard.RECHECK_S) as scope:
        await stream.produce(discard)
    return scope.cancelled_caught


async def assert_ends_with(it, role, target):
    stream = await app.handle(it.context(), as_ed(target))
    assert isinstance(stream, Stream), stream
    assert await goes_on(stream)
    assert await it.code("", "DELETE", path(role)) == 200
    with trio.fail_after(3), pytest.raises(Forbidden):
        await stream.produce(discard)


@asynccontextmanager
async def cluster_with(*roles):
    async with cluster() as it:
        await it.put(*roles)
        yield it


async def test_the_starts_of_a_project_end_with_the_role():
    async with cluster() as it:
        await assert_ends_with(it, EDITOR, f"{SHOP}/starts")


async def test_a_points_files_end_when_only_a_viewer_is_left(monkeypatch):
    async def find(*_):
        return None

    monkeypatch.setattr(point_files, "_find", find)
    monkeypatch.setattr(point_files, "_node_with", lambda context, *_: context.config.node_name)
    monkeypatch.setattr(point_files, "_session", lambda *_: Stream(endless))
    async with cluster_with(VIEWER) as it:
        await assert_ends_with(it, EDITOR, f"{SHOP}/points/monday/read?claim=a&path=x")


async def test_what_needs_an_administrator_ends_when_only_an_editor_is_left(monkeypatch):
    async def read(context, *_):
        require_administrator(context, "an off-site backup")
        return Stream(endless)

    monkeypatch.setattr(point_files, "read", read)
    async with cluster_with(ADMINISTRATOR) as it:
        await assert_ends_with(it, ADMINISTRATOR, f"{SHOP}/points/backup-1/read")


@pytest.mark.parametrize("target", [f"{SHOP}/starts", "/api/v1/namespaces/shop/pods?watch=1"])
async def test_a_stream_outlives_the_roles_that_it_does_not_need(target):
    async with cluster_with(ADMINISTRATOR, VIEWER) as it:
        stream = await app.handle(it.context(), as_ed(target))
        for role in (ADMINISTRATOR, EDITOR):
            assert await it.code("", "DELETE", path(role)) == 200
        assert await goes_on(stream)


async def test_a_slow_reply_is_withheld_if_the_role_has_gone_meanwhile(monkeypatch):
    async with cluster() as it:

        async def read(*_):
            assert await it.code("", "DELETE", path(EDITOR)) == 200
            await trio.sleep(2 * guard.RECHECK_S)
            return Reply.json({"exists": True})

        monkeypatch.setattr(point_files, "read", read)
        answer = await app.handle(it.context(), as_ed(f"{SHOP}/points/monday/has"))
        assert answer.status == 403


async def test_long_work_that_a_client_follows_ends_with_the_role(monkeypatch):
    async with cluster_with(VIEWER) as it:

        async def work():
            await trio.sleep(5 * guard.RECHECK_S)
            assert await it.code("", "DELETE", path(EDITOR)) == 200
            await trio.sleep_forever()

        async def restore(context, name, _request):
            projects.project_rights.require_snapshot(name, context.rights)
            return await slow_answer(work)

        monkeypatch.setattr(projects, "_restore", restore)
        with progress.followed(), trio.fail_after(10):
            answer = await app.handle(it.context(), as_ed(f"{SHOP}/restore", "POST"))
        assert answer.status == 403
        assert await it.code("", "GET", path(EDITOR)) == 404

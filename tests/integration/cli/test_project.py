"""`edgek project` as a process, and what other commands do with a project's points."""

import json
import time
from types import SimpleNamespace

import pytest
import trio
from attrs import evolve

from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.stored.point_requests import DONE, requests_of
from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt.steps import go_back
from edgek.procedures.docker.record import GOING_BACK, IN_DOCKER, AdoptionRecord
from edgek.projects.updates.points import point_requests
from edgek.server.context import caught_up
from tests.support.polling import until_equal
from tests.support.server.command import Edgek
from tests.support.server.rolekit import workload
from tests.support.server.stored_points import RESTORE, commit, history_in, project

pytestmark = pytest.mark.real_clock


async def test_nothing_changes_without_a_terminal_or_in_a_dry_run(tmp_path):
    async with project() as it:
        edgek = Edgek(it.world, tmp_path)
        revision = it.world.store.revision()
        for verb in ("restore", "delete-point"):
            assert "add --yes" in await edgek("project", verb, "shop", "monday", code=1)
            assert "dry run" in await edgek("project", verb, "shop", "monday", "-y", "--dry-run")
        assert it.world.store.revision() == revision
        (item,) = json.loads(await edgek("project", "list", "-o", "json"))["items"]
        assert item["lastPoint"] == "2026-06-01T12:00:00Z"
        assert "monday" not in await edgek("export", "--for", "kubernetes")


async def test_a_backup_is_not_denied_and_nothing_is_deleted_beside_it(tmp_path):
    async with project() as it:
        revision = it.world.store.revision()
        words = "project", "delete-point", "shop", "monday", "backup-4be1d07a", "--yes"
        printed = await Edgek(it.world, tmp_path)(*words, code=1)
        assert "has no restore point" not in printed
        assert "lower spec.keep" in printed
        assert it.world.store.revision() == revision


async def test_the_way_back_is_printed_although_a_service_does_not_start(tmp_path):
    async def finish_restore():
        with it.world.cache.changes([ProjectHistory]) as changes:
            while not requests_of(history_in(it)):
                await changes.wait()
        done = evolve(requests_of(history_in(it))[0], outcome=DONE, point="saved")
        await commit(it, *point_requests.record_outcome(history_in(it), done))

    async with project() as it, trio.open_nursery() as nursery:
        await it.put(workload("Deployment", "web", container={"image": "app:2"}))
        nursery.start_soon(finish_restore)
        words = ("project", "restore", "shop", "--at", "2026-06-03", "--yes", "--timeout=3s")
        printed = await Edgek(it.world, tmp_path)(*words, code=1)
        assert "deployment/web: image is app:2, and was app:1" in printed
        assert "To undo this, run: edgek project restore shop saved" in printed
        assert "shop is restored, but it is not ready" in printed


async def test_docker_gets_no_project_during_a_restore_and_no_point_outlasts_that(monkeypatch):
    async def doubts():
        return await trio.to_thread.run_sync(list, go_back._doubts_about_points("shop"))

    async with project() as it:
        monkeypatch.setenv("EDGEK_SOCKET", str(it.world.config.socket))
        monkeypatch.setattr(go_back.cluster, "host", lambda _: SimpleNamespace(folders={}))
        assert await it.code("", "POST", RESTORE) == 200
        with pytest.raises(Failure, match="under way"):
            await doubts()
        done = evolve(requests_of(history_in(it))[0], outcome=DONE)
        await commit(it, *point_requests.record_outcome(history_in(it), done))
        assert await doubts() == ["Its restore points are deleted, among them monday."]
        record = SimpleNamespace(namespace="shop", claims=["a"])
        await trio.to_thread.run_sync(go_back.release, record, pytest.fail)
        await caught_up(it.context())
        assert history_in(it) is None


async def test_status_names_the_command_that_finishes_a_move_which_no_editor_can_mark(monkeypatch):
    async def status_in(state):
        saved = AdoptionRecord("Shop", "shop", "", state)
        await trio.to_thread.run_sync(go_back.cluster.show_state, saved, Terminal())
        await caught_up(it.context())
        return (await it.ask("", "GET", "/apis/edgek.dev/v1/status")).body.decode()

    async with project() as it:
        monkeypatch.setenv("EDGEK_SOCKET", str(it.world.config.socket))
        monkeypatch.setattr(go_back.cluster, "local_node", lambda: "pi")
        assert "on pi, run there: sudo edgek adopt --undo Shop" in await status_in(GOING_BACK)
        patch = {"metadata": {"annotations": {"edgek.dev/moving": "pi other"}}}
        media = {"content-type": "application/merge-patch+json"}
        assert await it.code("ed", "PATCH", "/api/v1/namespaces/shop", patch, **media) == 403
        assert "edgek adopt" not in await status_in(IN_DOCKER)


async def test_a_move_is_settling_only_while_its_command_renews_the_mark(monkeypatch):
    saved, cluster = AdoptionRecord("Shop", "shop", "", GOING_BACK), go_back.cluster

    def states():
        causes = cluster.get("/apis/edgek.dev/v1/status")["causes"]
        return [cause["state"] for cause in causes if cause["kind"] == "Namespace"]

    def move():
        cluster.show_state(saved, Terminal())
        with cluster.under_way([saved]):
            until_equal(states, ["Settling"])
        until_equal(states, ["Unsettled"])
        monkeypatch.setattr(cluster, "RENEW_S", 0.05)
        monkeypatch.setattr(cluster, "time", clock := SimpleNamespace(time=lambda: now + 60))
        with cluster.under_way([saved]):
            until_equal(states, ["Settling"])
            clock.time = lambda: now - 60  # The mark has lapsed, as after a kill.
            until_equal(states, ["Unsettled"])

    async with project() as it:
        now = time.time()
        monkeypatch.setenv("EDGEK_SOCKET", str(it.world.config.socket))
        monkeypatch.setattr(cluster, "local_node", lambda: "pi")
        await trio.to_thread.run_sync(move)

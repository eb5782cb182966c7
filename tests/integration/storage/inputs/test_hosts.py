"""Hosts take, fetch and remove inputs, with real workers."""

import os
import time
from contextlib import asynccontextmanager
from random import Random

import pytest
import trio

from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.backlog import Behind
from edgek.errors import BadRequest, Unavailable
from edgek.host.facts import disk
from edgek.storage.inputs import on_disk, retention
from edgek.storage.inputs.interface import InputsAway, InputsLost
from edgek.util.tasks.nursery import tasks
from tests.support.objects import jobkit
from tests.support.storage.input_hosts import Lab, with_inputs
from tests.support.storage.input_trees import listing_of, rot

MB = 1 << 20


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "folder").mkdir()
    (folder / "data").write_bytes(Random(1).randbytes(8 * MB))
    (folder / "fit.py").write_text("first")
    return folder


@pytest.fixture
def started(tmp_path):
    @asynccontextmanager
    async def start():
        async with tasks() as nursery:
            lab = Lab(tmp_path, nursery)
            lab.host("older", level=7)
            yield lab, lab.start("server"), lab.start("bench", part_time=True)

    return start


async def ensure(node, digest, namespace="default"):
    return await node.ensure(namespace, digest, lambda *_: None)


def digests(node):
    return {on_disk.digest_of(path.parent) for path in node.store.top.glob("*/*/listing")}


def let_pass(monkeypatch, seconds):
    later = time.time() + seconds
    monkeypatch.setattr(time, "time", lambda: later)


async def test_many_pods_share_one_fetch_and_the_next_sends_only_the_change(started, folder):
    async with started() as (lab, server, bench):
        digest = await lab.upload(server, folder)
        seen = [{} for _ in range(5)]
        async with trio.open_nursery() as pods:
            for reports in seen:
                pods.start_soon(bench.ensure, "default", digest, reports.__setitem__)

        assert lab.asked == ["server"]
        assert 8 * MB < lab.sent < 8.1 * MB
        assert {max(reports.items()) for reports in seen} == {(8 * MB + 5, 8 * MB + 5)}
        (folder / "fit.py").write_text("second")
        digest, lab.sent = await lab.upload(server, folder), 0
        assert listing_of(await ensure(bench, digest)).digest == digest
        assert lab.sent < 1000


async def test_a_fetch_resumes(started, folder):
    async with started() as (lab, server, bench):
        digest = await lab.upload(server, folder)
        lab.cut_at = 6 * MB
        with pytest.raises(Unavailable, match="broke off"):
            await ensure(bench, digest)
        assert not digests(bench)
        lab.sent = 0

        assert listing_of(await ensure(bench, digest)).digest == digest
        assert lab.sent < 4 * MB


async def test_away_is_told_from_lost_and_an_older_member_is_not_asked(started, folder):
    async with started() as (lab, server, bench):
        with pytest.raises(InputsLost):
            await ensure(bench, listing_of(folder).digest)
        digest = await lab.upload(server, folder)
        lab.cache.present(NodeLiveness(away={"server": Away(0), "older": Away(0)}))
        with pytest.raises(InputsAway) as away:
            await ensure(bench, digest)

        assert (away.value.nodes, lab.asked) == (("server",), ["server"])


async def test_a_bench_serves_its_copy_while_the_server_is_away(started, folder):
    async with started() as (lab, server, bench):
        other = lab.start("other", part_time=True)
        await ensure(bench, digest := await lab.upload(server, folder))
        lab.cache.present(NodeLiveness(away={"server": Away(0)}))

        assert listing_of(await ensure(other, digest)).digest == digest


async def test_another_namespace_gets_nothing_for_the_digest(started, folder):
    async with started() as (lab, server, bench):
        lab.namespace("ana", "u1")
        digest = await lab.upload(server, folder, "ana")
        for node in (server, bench):
            with pytest.raises(InputsLost):
                await ensure(node, digest)
        with pytest.raises(BadRequest):
            await ensure(server, digest.replace(":", ":../ana_u1/"))

        lab.namespace("ana", "u2")
        with pytest.raises(InputsLost):
            await ensure(server, digest, "ana")
        await server.store.collect()
        assert not server.store.top.exists()


async def test_trees_leave_with_their_job_but_not_while_the_store_is_behind(
    started, folder, monkeypatch
):
    async with started() as (lab, server, _):
        first = await lab.upload(server, folder)
        lab.put(with_inputs(jobkit.job_doc(), first))
        (folder / "fit.py").write_text("second")
        second = await lab.upload(server, folder)
        let_pass(monkeypatch, 2 * retention.UNCLAIMED_S)
        await server.store.collect()
        lab.remove("Job", "default", "work")
        lab.cache.set_behind(Behind.JOINING)
        await server.store.collect()
        assert digests(server) == {first, second}

        lab.cache.set_behind(None)
        wait_s = await server.store.collect()
        assert listing_of(await ensure(server, second)).digest == second
        assert digests(server) == {second}
        let_pass(monkeypatch, wait_s + 1)
        await server.store.collect()
        assert not server.store.top.exists()


async def test_short_room_takes_a_fetched_tree_once_no_job_waits(started, folder, monkeypatch):
    async with started() as (lab, server, bench):
        await ensure(bench, digest := await lab.upload(server, folder))
        job = with_inputs(jobkit.job_doc(), digest)
        lab.put(job)
        monkeypatch.setattr(disk, "read_room", lambda _: disk.Room(size=1000 * MB, free=MB))
        await bench.store.collect()
        assert digests(bench) == {digest}

        lab.put(job | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}})
        await bench.store.collect()
        await server.store.collect()
        assert (digests(bench), digests(server)) == (set(), {digest})


async def test_a_quota_counts_shared_files_once_and_no_tree_without_a_job(
    started, folder, monkeypatch
):
    async with started() as (lab, server, _):
        lab.quota("disk", "9Mi")
        await lab.upload(server, folder)
        (folder / "fit.py").write_text("second")
        await lab.upload(server, folder)
        (folder / "data").write_bytes(Random(2).randbytes(8 * MB))
        with pytest.raises(Unavailable, match="exceeded quota: disk"):
            await lab.upload(server, folder)

        let_pass(monkeypatch, 2 * retention.UNCLAIMED_S)
        assert await lab.upload(server, folder) in digests(server)


async def test_a_damaged_tree_is_given_up_so_that_an_upload_mends_it(started, folder):
    async with started() as (lab, server, bench):
        digest = await lab.upload(server, folder)
        os.truncate(await ensure(server, digest) / "data", MB)
        with pytest.raises(Unavailable, match="'data' changed"):
            await ensure(bench, digest)
        with pytest.raises(InputsLost):
            await ensure(bench, digest)

        await lab.upload(server, folder)
        assert listing_of(await ensure(bench, digest)).digest == digest


async def test_damage_that_a_bench_finds_is_not_inherited_from_an_older_tree(started, folder):
    (folder / "script").write_text("first")
    async with started() as (lab, server, bench):
        older = await ensure(server, await lab.upload(server, folder))
        os.utime(older / "script", (1, 1))
        (folder / "new").touch()
        digest = await lab.upload(server, folder)
        rot(older / "script", "FIRST")
        with pytest.raises(Unavailable, match="'script' changed"):
            await ensure(bench, digest)
        with pytest.raises(InputsLost):
            await ensure(bench, digest)

        await lab.upload(server, folder)
        assert listing_of(await ensure(bench, digest)).digest == digest


async def test_a_damaged_tree_stays_under_a_pod_that_the_store_has_lost(started, folder):
    async with started() as (lab, server, bench):
        digest = await lab.upload(server, folder)
        os.truncate(await ensure(server, digest) / "data", MB)
        lab.running.append(Pod())
        for _ in range(2):
            with pytest.raises(Unavailable, match="'data' changed"):
                await ensure(bench, digest)

        assert digests(server) == {digest}

"""The end of a pod's logs outlives the pod, over a fake runtime."""

import errno
import os
import shutil
import time
from pathlib import Path

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import NO_LOG
from edgek.cluster.store.api import Create, Delete
from edgek.host.facts.disk import Room
from edgek.pods.logs import ended, keeper, retention
from edgek.pods.logs.origin import FOLDER
from edgek.pods.logs.reader import LogOptions, log_path, read_log
from tests.shell.pods.kept_service import Service
from tests.support.pods.podman_rig import Rig, key, pod_document

SAMPLE = Path(__file__).parents[4] / "fixtures" / "ended-logs"
DEFAULT = ObjectKey("Namespace", "", "default")
NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
DAY_S = 1000  # shortened, since the agent has timers that would run for a whole week


class Host:
    def __init__(self, rig, nursery):
        self.rig, self.nursery, self.state_dir = rig, nursery, rig.config.state_dir
        rig.store.commit_now([Create(DEFAULT, NAMESPACE)])

    async def start(self, name, text="hello", *, owner="ReplicaSet", annotations=(), **spec):
        document = pod_document(name, **spec)
        ref = {"apiVersion": "apps/v1", "kind": owner, "name": "w", "uid": "u", "controller": True}
        document["metadata"] |= {"ownerReferences": [ref], "annotations": dict(annotations)}
        self.uid = self.rig.create(document)
        await self.rig.until_phase(name, "Running")
        self.prints(text)

    def prints(self, text, attempt=0):
        with log_path(self.state_dir, self.uid, "main", attempt).open("a") as file:
            file.writelines(f"2027-01-01T00:00:00Z stdout F {word}\n" for word in text.split())

    async def delete(self, name):
        self.rig.delete(name, 1)
        await self.rig.until(lambda: self.uid not in self.rig.pods.workers)
        assert not (self.state_dir / "pods" / self.uid).exists()

    async def ran(self, name, text="hello", **options):
        await self.start(name, text, **options)
        await self.delete(name)

    async def index(self, name, code):
        await self.start(name, owner="Job", restartPolicy="Never")
        self.rig.runtime.finish(self.rig.runtime.find("main").id, code)
        await self.rig.until_phase(name, "Failed" if code else "Succeeded")
        await self.delete(name)

    async def next_agent(self, meanwhile=()):
        self.rig.stop()
        await trio.sleep(1)
        for change in meanwhile:
            self.rig.store.commit_now([change])
        await self.rig.start(self.nursery)
        await self.rig.pods.adopted.wait()

    async def kept(self):
        await trio.sleep(60)
        return sorted(record.name for record in ended.load(self.state_dir))

    async def until_none(self):
        await self.rig.until(lambda: not list(self.state_dir.glob(f"{FOLDER}/*-*")))

    async def log(self, name, *, previous=False):
        uid = self.rig.store.get(DEFAULT)["metadata"]["uid"]
        return await words(self.state_dir, uid, name, previous=previous)


async def words(state_dir, namespace_uid, name, *, previous=False):
    record = ended.find(state_dir, "default", namespace_uid, name)
    path = ended.log_of(state_dir, record, "main", previous=previous)
    return b"".join([chunk async for chunk in read_log(path, LogOptions())]).decode().split()


@pytest.fixture(autouse=True)
def roomy(monkeypatch):
    monkeypatch.setattr(keeper, "read_room", lambda _: Room(100 << 30, 50 << 30))


@pytest.fixture
async def host(tmp_path, nursery):
    made = Host(Rig(tmp_path), nursery)
    await made.rig.start(nursery)
    return made


async def test_the_last_run_and_the_one_before_are_linked(host, autojump_clock):
    await host.start("web", "first")
    host.rig.runtime.finish(host.rig.runtime.find("main").id, 1)
    await host.rig.until(lambda: host.rig.status("web").container_statuses[0].restart_count)
    await host.rig.until(lambda: host.rig.pods.running(host.uid, "main"))
    host.prints("second", 1)
    inode = log_path(host.state_dir, host.uid, "main", 1).stat().st_ino
    await host.delete("web")
    assert (await host.log("web"), await host.log("web", previous=True)) == (["second"], ["first"])
    assert [p.stat().st_ino for p in host.state_dir.glob(f"{FOLDER}/*/main.last")] == [inode]


async def test_the_runs_of_a_compose_container_are_told_apart(tmp_path, nursery, autojump_clock):
    service = Service(tmp_path, nursery)
    host = Host(service.rig, nursery)
    await service.up()
    for restarts, text in enumerate(("one", "two"), 1):
        service.prints(text)
        await service.crash()
        await service.runs(restarts)
    service.prints("three")
    host.uid = service.uid
    await host.delete("web")
    assert await host.log("web") == ["one", "two", "three"]
    assert await host.log("web", previous=True) == ["two"]


async def test_of_a_long_log_only_the_last_whole_lines_stay(host, autojump_clock):
    await host.ran("web", " ".join(map(str, range(20_000))))
    lines = await host.log("web")
    assert lines == [str(n) for n in range(20_000 - len(lines), 20_000)]
    assert ended.RUN_BYTES_MAX - 50 < ended.load(host.state_dir)[0].size <= ended.RUN_BYTES_MAX


async def test_three_pods_of_a_workload_stay_and_a_silent_one_displaces_none(host, autojump_clock):
    await host.ran("other", owner="Flock")
    for name in "abcd":
        await host.ran(name)
    await host.ran("silent", "")
    await host.ran("unlogged", annotations={NO_LOG: "main"})
    assert await host.kept() == ["b", "c", "d", "other"]


async def test_a_sweep_writes_for_its_failures_and_not_for_each_success(host, autojump_clock):
    for name, code in zip("abcdefg", (1, 0, 0, 0, 0, 1, 0), strict=True):
        await host.index(name, code)
    assert await host.kept() == ["a", "c", "f"]


async def test_a_week_of_running_expires_them_and_a_step_of_the_clock_does_not(
    host, monkeypatch, autojump_clock
):
    monkeypatch.setattr(retention, "KEEP_S", 7 * DAY_S)
    await host.ran("web")
    await trio.sleep(4 * DAY_S)
    later = time.time() + 400 * DAY_S
    monkeypatch.setattr(time, "time", lambda: later)
    await host.next_agent()
    began = trio.current_time()
    await trio.sleep(2 * DAY_S)
    assert await host.kept() == ["web"]
    await trio.sleep(DAY_S)
    await host.until_none()
    assert trio.current_time() - began < 5 * DAY_S


async def test_they_go_with_their_namespace(host, autojump_clock):
    await host.ran("web")
    assert await host.kept() == ["web"]
    host.rig.store.commit_now([Delete(DEFAULT)])
    await host.until_none()


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_a_pod_deleted_while_its_host_was_off_stays_in_its_namespace(
    host, is_replaced, autojump_clock
):
    await host.start("web")
    anew = [Delete(DEFAULT), Create(DEFAULT, NAMESPACE)] if is_replaced else []
    await host.next_agent([Delete(key("web"), grace_s=0), *anew])
    await host.rig.until(lambda: host.uid not in host.rig.pods.workers)
    assert await host.kept() == ([] if is_replaced else ["web"])


async def test_they_go_when_room_is_short(host, monkeypatch, autojump_clock):
    await host.ran("a")
    monkeypatch.setattr(keeper, "read_room", lambda _: Room(100 << 30, 1 << 20))
    await host.ran("b")
    assert await host.kept() == ["a"]
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "news"}}
    host.rig.store.commit_now([Create(ObjectKey("Node", "", "news"), node)])
    await host.until_none()


async def test_a_full_disk_does_not_hold_up_the_removal(host, monkeypatch, autojump_clock):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    await host.start("web")
    monkeypatch.setattr(os, "link", full)
    await host.delete("web")
    assert list((host.state_dir / FOLDER).iterdir()) == []


def record(name, workload="Job/w", job_uid="", namespace_uid="n", size=0):
    return ended.Record("ns", namespace_uid, name, name, workload, job_uid, [], size, 0, 0)


def test_each_run_of_a_cron_job_takes_one_place():
    kept = [record(name, "CronJob/w", job_uid=name) for name in "abc"]
    new = record("d", "CronJob/w", job_uid="d")
    assert retention.is_wanted(new, kept)
    assert retention.displaced(new, kept) == [kept[0]]
    assert not retention.is_wanted(record("e", "CronJob/w", job_uid="d"), [*kept[1:], new])


def test_above_the_limit_the_largest_namespace_loses_its_oldest():
    many = [record(str(n), f"Pod/{n}", size=1 << 20) for n in range(63)]
    kept = [record("quiet", namespace_uid="other"), *many]
    assert retention.displaced(record("new", size=1 << 20), kept) == [many[0]]


async def test_the_sample_opens_and_a_folder_without_a_record_goes(tmp_path):
    shutil.copytree(SAMPLE / "v1", tmp_path / FOLDER)
    (tmp_path / FOLDER / "torn-folder").mkdir()
    [found] = ended.load(tmp_path)
    assert (found.workload, found.containers) == ("Deployment/web", ["main"])
    assert await words(tmp_path, found.namespace_uid, "web") == ["second"]
    assert await words(tmp_path, found.namespace_uid, "web", previous=True) == ["first"]
    assert not (tmp_path / FOLDER / "torn-folder").exists()

"""Scheduled backups: which files are removed, when they run, and how a failure shows."""

import os
import time

import trio
from attrs import evolve

from edgek.config import Config
from edgek.host.facts.health import HealthRegistry
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.storage.backup import periodic


def config(folder):
    return Config(
        node_name="n1", backup_schedule="@daily", backup_dir=str(folder), backup_keep=2,
        backup_passphrase_file=str(folder / "pass"), run_dir=folder,
    )  # fmt: skip


def add(folder, complete=True):
    path = folder.next_path()
    path.touch()
    folder.keep(path, complete)


def numbers(path):
    return [int(name.split("-")[3]) for name in sorted(os.listdir(path))]


def test_the_oldest_go_whatever_the_clock_says(tmp_path, monkeypatch):
    folder = periodic.Folder(config(tmp_path), "aaaaaaaa")
    for year in (2030, 2026, 1970):
        monkeypatch.setattr(time, "gmtime", lambda year=year: (year, 1, 1, 0, 0, 0, 0, 1, 0))
        add(folder)
    assert numbers(tmp_path) == [2, 3]


def test_partial_files_and_other_clusters_remove_no_complete_file(tmp_path):
    folder = periodic.Folder(config(tmp_path), "aaaaaaaa")
    for complete in (True, True, False, False, False):
        add(folder, complete)
    assert numbers(tmp_path) == [1, 2, 4, 5]
    add(folder)
    for _ in range(3):
        add(periodic.Folder(config(tmp_path), "bbbbbbbb"))
    assert numbers(tmp_path) == [2, 6, 2, 3]


async def test_a_failed_run_says_why_and_removes_nothing(tmp_path):
    settings = evolve(config(tmp_path), backup_keep=1)
    add(folder := periodic.Folder(settings, "aaaaaaaa"))
    written, problem = await periodic.back_up(settings, folder)
    assert not written
    assert f"{tmp_path}/pass: No such file" in problem
    assert numbers(tmp_path) == [1]
    unmounted = config(tmp_path / "usb")
    assert "No such file" in (await periodic.back_up(unmounted, periodic.Folder(unmounted, "a")))[1]


async def test_a_backup_with_a_replica_removes_no_complete_file(tmp_path, monkeypatch):
    async def run_on_host(_self, argv):
        await trio.Path(argv[argv.index("backup") + 1]).touch()
        return 0, b'{"volumes": [{"replica": {}}]}', b"a gap"

    settings = evolve(config(tmp_path), backup_keep=1)
    add(folder := periodic.Folder(settings, "aaaaaaaa"))
    monkeypatch.setattr(Zygote, "run_on_host", run_on_host)
    assert await periodic.back_up(settings, folder) == (True, "a gap")
    assert numbers(tmp_path) == [1, 2]


async def test_only_the_helper_outside_the_agents_unit_runs_a_backup(tmp_path):
    settings = evolve(config(tmp_path), exec_spawn=False, podman_socket=tmp_path / "a/podman.sock")
    written, problem = await periodic.back_up(settings, periodic.Folder(settings, "aaaaaaaa"))
    assert not written
    assert "exec.sock" in problem


async def test_a_failure_is_reported_and_retried(tmp_path, monkeypatch, autojump_clock):
    health, runs = HealthRegistry(), []
    results = iter([(False, "the disk is full"), (True, ""), (True, "")])

    async def back_up(*_):
        runs.append((round(time.time()), health.backup and health.backup.message))
        return next(results)

    async def at_once(call, **_):
        return call()

    monkeypatch.setattr(periodic, "back_up", back_up)
    monkeypatch.setattr(trio.to_thread, "run_sync", at_once)
    monkeypatch.setattr(time, "time", autojump_clock.current_time)
    with trio.move_on_after(90_000):
        await periodic.run(config(tmp_path), "aaaaaaaa", health)
    assert runs == [(30, None), (930, "the disk is full"), (86_400, "")]

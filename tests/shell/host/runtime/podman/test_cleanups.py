"""The wrapper of conmon, run by a real shell, and the agent's cleanups with a fake Podman."""

import fcntl
import subprocess
import tomllib
from pathlib import Path

import pytest
import trio

from edgek.config import Config
from edgek.errors import RuntimeUnavailable
from edgek.host.runtime.podman import cleanups
from edgek.host.runtime.podman.cleanups import Cleanups

ID, OTHER = "a" * 64, "b" * 64
ARG = "--exit-command-arg"


@pytest.fixture
def config(tmp_path, monkeypatch):
    home, programs = tmp_path / "a home's name", tmp_path / "bin"
    for folder in (home, programs):
        folder.mkdir()
    for name in ("conmon", "podman", "flock"):
        (programs / name).write_text("#!/bin/sh\nprintf '%s\\0' \"$@\"\n")
        (programs / name).chmod(0o755)
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PATH", str(programs))
    monkeypatch.setattr(cleanups, "_CONMON_FOLDERS", str(programs))
    monkeypatch.setattr(cleanups, "_SYSTEM_FOLDERS", (tmp_path / "etc",))
    return Config(node_name="attic", run_dir=home / "run $HOME", podman_socket=home / "none")


def setting():
    return Path.home() / ".config/containers/containers.conf.d/edgek-conmon.conf"


def arguments(tmp_path, id=ID, last=("cleanup",)):
    words = ("--root", "a b", "", "container", *last, id)
    command = [each for word in words for each in (ARG, word)]
    return ["--api-version", "1", "-c", id, "--exit-command", f"{tmp_path}/bin/podman", *command]


def given_to_conmon(config, argv):
    cleanups.wrap_conmon(config)
    (config.run_dir / "cleanups").mkdir(parents=True)
    (config.run_dir / "cleanups" / ID).touch()
    wrapper = tomllib.loads(setting().read_text())["engine"]["conmon_path"][0]
    return subprocess.check_output([wrapper, *argv], text=True).split("\0")[:-1]


@pytest.mark.parametrize("last", [("cleanup",), ("cleanup", "--stopped-only")])
def test_the_cleanup_of_a_marked_container_is_put_behind_the_lock(config, tmp_path, last):
    argv = arguments(tmp_path, last=last)
    lock = f"{Path.home()}/.config/containers/edgek-conmon.lock"
    first = [ARG, "--nonblock", ARG, "--shared", ARG, lock, ARG, f"{tmp_path}/bin/podman"]
    assert given_to_conmon(config, argv) == [
        *first,
        *argv,
        "--exit-command",
        f"{tmp_path}/bin/flock",
    ]


@pytest.mark.parametrize(
    "make",
    [
        lambda path: ["--version"],
        lambda path: arguments(path, id=OTHER),
        lambda path: arguments(path, last=("cleanup", "--rm")),
        lambda path: arguments(path, last=("cleanup", "--exec", OTHER)),
        lambda path: arguments(path, last=("tidy",)),
        lambda path: [*arguments(path), "--new-option"],
        lambda path: ["--new-option", *arguments(path)],
        lambda path: arguments(path / "elsewhere"),
    ],
)
def test_other_arguments_reach_conmon_unchanged(config, tmp_path, make):
    assert given_to_conmon(config, make(tmp_path)) == make(tmp_path)


def test_an_administrators_conmon_is_not_overridden(config, tmp_path):
    cleanups.wrap_conmon(config)
    assert setting().exists()
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/containers.conf").write_text('[engine]\nconmon_path = ["/opt/conmon"]\n')
    cleanups.wrap_conmon(config)
    assert not setting().exists()


class Podman:
    """Its containers' states, and the batches that it was asked to clean up."""

    def __init__(self):
        self.states, self.batches, self.cleans, self.answers = {}, [], True, True

    async def states_of(self, ids):
        await trio.lowlevel.checkpoint()
        if not self.answers:
            raise RuntimeUnavailable("hung")
        return {id: self.states[id] for id in ids if id in self.states}

    async def run_on_host(self, argv):
        ids = argv[argv.index("cleanup") + 1 :]
        self.batches.append(sorted(ids))
        await trio.sleep(1)
        if self.cleans:
            self.states |= dict.fromkeys(ids, "exited")
        return 0, b"", b""


@pytest.fixture
def podman():
    return Podman()


@pytest.fixture
async def agent(config, podman, nursery, autojump_clock):
    cleanups.wrap_conmon(config)
    made = Cleanups(config, podman, podman.states_of)
    await nursery.start(made.run)
    return made


async def run_and_exit(agent, podman, *ids):
    for id in ids:
        await agent.take_over(id)
        podman.states[id] = "stopped"
        agent.exited(id)


def markers(config):
    return {marker.name for marker in config.run_dir.glob("cleanups/*")}


def is_locked():
    with open(Path.home() / ".config/containers/edgek-conmon.lock") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


async def test_exits_share_one_process(agent, podman, config):
    await run_and_exit(agent, podman, ID, OTHER)
    assert is_locked()
    await trio.sleep(60)
    assert podman.batches == [[ID, OTHER]]
    assert markers(config) == set()


async def test_a_removal_or_a_start_makes_the_cleanup_needless(agent, podman, config):
    await run_and_exit(agent, podman, ID, OTHER)
    await trio.sleep(1)
    async with agent.removing(ID):
        del podman.states[ID]
    await agent.take_over(OTHER)
    await trio.sleep(60)
    assert podman.batches == []
    assert markers(config) == {OTHER}


async def test_a_start_waits_for_the_cleanup_of_its_container(agent, podman, config):
    await run_and_exit(agent, podman, ID)
    await trio.sleep(cleanups.RECORD_AFTER_S + cleanups.BATCH_S + 0.5)
    await agent.take_over(ID)
    assert podman.states[ID] == "exited"
    await trio.sleep(60)
    assert markers(config) == {ID}


async def test_a_container_is_cleaned_up_after_its_removal_has_failed(agent, podman):
    await run_and_exit(agent, podman, ID)
    podman.answers = False
    with pytest.raises(RuntimeUnavailable):
        async with agent.removing(ID):
            await podman.states_of([ID])
    await trio.sleep(60)
    podman.answers = True
    await trio.sleep(60)
    assert podman.states[ID] == "exited"


async def test_podman_gets_its_job_back_if_the_agents_cleanups_do_nothing(agent, podman, config):
    podman.cleans = False
    await run_and_exit(agent, podman, ID)
    await trio.sleep(60)
    assert len(podman.batches) == cleanups.TRIES_MAX
    assert markers(config) == {ID}
    await agent.take_over(OTHER)
    assert not is_locked()

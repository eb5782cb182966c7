"""podman.io without containers: which log is read, what is refused; volumes.cleanup's fallback."""

import os

import pytest
import trio
from attrs import evolve, frozen

from edgek.api.container import Container
from edgek.api.meta import ObjectMeta
from edgek.api.pod import (
    ContainerState,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
    PodSpec,
    PodStatus,
)
from edgek.config import Config
from edgek.errors import BadRequest, NotFound, RuntimeFailed, Unavailable
from edgek.host.mounts.cleanup import cleanup, pause_pid
from edgek.host.mounts.prepare import pod_dir, run_pod_dir
from edgek.host.runtime.exec.oci import conmon_of
from edgek.pods.exec.io import NodePodIO
from edgek.pods.logs.reader import log_path

T = "2026-11-23T05:23:01.123456789+00:00"


@frozen
class Runs:
    pid: int
    first_attempt: int


class FakePods:
    def __init__(self, running=None):
        self.found = running
        self.adopted = trio.Event()
        self.adopted.set()

    def running(self, uid, container):
        return self.found


@pytest.fixture
def io(tmp_path):
    config = Config(node_name="attic", state_dir=tmp_path, run_dir=tmp_path / "run")
    made = NodePodIO(config, None)
    made.pods = FakePods()
    return made


def pod(status=None, node="attic"):
    return Pod(
        metadata=ObjectMeta(name="web-0", namespace="shop", uid="u-1"),
        spec=PodSpec(containers=(Container(name="web"),), node_name=node),
        status=PodStatus(container_statuses=(status,) if status else ()),
    )


def write(tmp_path, attempt, *words):
    place = log_path(tmp_path, "u-1", "web", attempt)
    place.parent.mkdir(parents=True, exist_ok=True)
    place.write_text("".join(f"{T} stdout F {w}\n" for w in words))


async def read(io, p, **options):
    return b"".join([chunk async for chunk in io.logs(p, "web", **options)])


async def test_the_newest_attempt_is_read_and_the_one_before_with_previous(io, tmp_path):
    for attempt in (8, 9, 10):
        write(tmp_path, attempt, f"attempt {attempt}")
    assert await read(io, pod()) == b"attempt 10\n"
    assert await read(io, pod(), previous=True) == b"attempt 9\n"


async def test_in_a_crash_loop_previous_is_the_one_that_ended_last(io, tmp_path):
    for attempt in (0, 1):
        write(tmp_path, attempt, f"attempt {attempt}")
    status = ContainerStatus(
        name="web",
        state=ContainerState(waiting=ContainerStateWaiting(reason="CrashLoopBackOff")),
        last_state=ContainerState(terminated=ContainerStateTerminated(exit_code=1)),
    )
    assert await read(io, pod(status), previous=True) == b"attempt 1\n"
    assert await read(io, pod(status)) == b"attempt 1\n"


async def test_no_previous_attempt(io, tmp_path):
    write(tmp_path, 0, "first")
    with pytest.raises(BadRequest, match="previous terminated container web in pod web-0"):
        await read(io, pod(), previous=True)


async def test_a_container_that_waits_has_no_log_yet_and_says_why(io):
    waiting = ContainerState(waiting=ContainerStateWaiting(reason="ErrImagePull"))
    with pytest.raises(BadRequest, match="waiting to start: ErrImagePull"):
        await read(io, pod(ContainerStatus(name="web", state=waiting)))
    with pytest.raises(BadRequest, match="waiting to start: ContainerCreating"):
        await read(io, pod())


async def test_a_rejected_pod_is_not_said_to_wait(io):
    status = evolve(pod().status, phase="Failed", message="Pod was rejected: no room")
    with pytest.raises(BadRequest, match="has ended with no log of web: Pod was rejected: no room"):
        await read(io, evolve(pod(), status=status))


async def test_following_what_does_not_run_ends_at_once(io, tmp_path):
    write(tmp_path, 0, "old")
    write(tmp_path, 1, "new")
    assert await read(io, pod(), follow=True) == b"new\n"
    io.pods = FakePods(Runs(pid=os.getpid(), first_attempt=1))
    assert await read(io, pod(), follow=True, previous=True) == b"old\n"


async def test_a_follow_whose_container_ended_meanwhile_ends(io, tmp_path):
    write(tmp_path, 0, "all")
    done = await trio.lowlevel.open_process(["true"])
    await done.wait()
    io.pods = FakePods(Runs(pid=done.pid, first_attempt=0))
    assert await read(io, pod(), follow=True) == b"all\n"


async def test_what_is_not_here_is_refused(io):
    with pytest.raises(NotFound, match="nope is not in pod web-0"):
        await anext(io.logs(pod(), "nope"))
    with pytest.raises(Unavailable, match="runs on node other"):
        await anext(io.logs(pod(node="other"), "web"))
    with pytest.raises(BadRequest, match="is not running"):
        await io.exec(pod(), "web", ["true"])
    io.pods = None
    with pytest.raises(Unavailable, match="not been read yet"):
        await io.exec(pod(), "web", ["true"])


def test_a_process_without_conmon_is_no_container():
    assert conmon_of(os.getpid()) is None
    assert conmon_of(2**22 - 3) is None


# --- cleanup -------------------------------------------------------------------------------


class FakeHelper:
    def __init__(self, config, error=None):
        self.config = config
        self.error = error
        self.argv = None

    async def run_in_userns(self, pid, argv, *, timeout_s):
        assert pid == 77
        self.argv = argv
        if self.error:
            raise self.error
        await trio.run_process(argv)


@pytest.fixture
def stubborn(tmp_path, monkeypatch):
    """A pod's directories in which our own removal achieves nothing, as with another's files."""
    config = Config(node_name="attic", state_dir=tmp_path / "s", run_dir=tmp_path / "r")
    for place in (pod_dir(config, "u-1"), run_pod_dir(config, "u-1")):
        (place / "volumes").mkdir(parents=True)
    monkeypatch.setattr("edgek.host.mounts.cleanup._remove", lambda place: None)
    return config


async def test_cleanup_removes_what_is_ours(tmp_path):
    config = Config(node_name="attic", state_dir=tmp_path / "s", run_dir=tmp_path / "r")
    for place in (pod_dir(config, "u-1"), run_pod_dir(config, "u-1")):
        (place / "volumes").mkdir(parents=True)
    (pod_dir(config, "u-1") / "volumes" / "link").symlink_to(tmp_path)
    assert await cleanup(config, "u-1") == ()
    assert await cleanup(config, "u-1") == ()
    assert tmp_path.is_dir()
    assert pod_dir(config, "u-1").parent.is_dir()


async def test_directories_a_thousand_deep_are_left_to_the_user_namespace(tmp_path):
    config = Config(node_name="attic", state_dir=tmp_path / "s", run_dir=tmp_path / "r")
    place = pod_dir(config, "u-1")
    place.mkdir(parents=True)
    at = os.open(place, os.O_RDONLY)
    for _ in range(1500):
        os.mkdir("d", dir_fd=at)
        below = os.open("d", os.O_RDONLY, dir_fd=at)
        os.close(at)
        at = below
    os.close(at)
    assert await cleanup(config, "u-1") in ((), (place,))  # and the agent lives on
    await trio.run_process(["rm", "-rf", str(place)])


async def test_cleanup_asks_the_user_namespace_for_the_rest(stubborn):
    helper = FakeHelper(stubborn)
    assert await cleanup(stubborn, "u-1", helper, 77) == ()
    assert helper.argv[:4] == ["rm", "-rf", "--one-file-system", "--"]


async def test_cleanup_says_what_is_left(stubborn):
    both = (pod_dir(stubborn, "u-1"), run_pod_dir(stubborn, "u-1"))
    assert await cleanup(stubborn, "u-1") == both
    refused = FakeHelper(stubborn, RuntimeFailed("no"))
    assert await cleanup(stubborn, "u-1", refused, 77) == both


def test_the_pause_process_is_found_beside_the_socket(tmp_path):
    config = Config(node_name="a", podman_socket=tmp_path / "podman" / "podman.sock")
    assert pause_pid(config) is None
    place = tmp_path / "libpod" / "tmp"
    place.mkdir(parents=True)
    (place / "pause.pid").write_text("123")
    assert pause_pid(config) == 123
    (place / "pause.pid").write_text("")
    assert pause_pid(config) is None

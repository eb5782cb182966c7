"""The client on a real Podman service: the runtime's contract, and a service that misbehaves."""

from __future__ import annotations

import itertools
import json
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager

import pytest
import trio

from edgek.config import Config
from edgek.errors import RuntimeUnavailable
from edgek.host.runtime.interface import RuntimeHealth
from edgek.host.runtime.model import Phase
from edgek.host.runtime.podman import client as client_module
from edgek.host.runtime.podman import seccomp_cache
from edgek.host.runtime.podman.client import Client
from tests.support.pods.podman_contract import RuntimeContract, container_payload, pod_payload
from tests.support.pods.podman_host import IMAGE, PodmanHost

pytestmark = pytest.mark.podman


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("client") as made:
        yield made


@contextmanager
def service(host: PodmanHost) -> Iterator[int]:
    """`podman system service`, started by hand; its process group."""
    host.socket.unlink(missing_ok=True)
    process = subprocess.Popen(
        [
            *host.prefix(net_admin=False), "podman", "--cgroup-manager=cgroupfs",
            "system", "service", "--time=0", f"unix://{host.socket}",
        ],
        stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        start_new_session=True,
    )  # fmt: skip
    try:
        yield process.pid
    finally:
        os.killpg(process.pid, signal.SIGCONT)
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def config(host: PodmanHost) -> Config:
    return Config(node_name="test", podman_socket=host.socket, podman_timeout_s=60.0)


@pytest.fixture
async def runtime(host: PodmanHost, config: Config, nursery: trio.Nursery) -> AsyncIterator[Client]:
    with service(host), Client(config) as client:
        await nursery.start(client.run)
        await until_answers(client)
        yield client
        nursery.cancel_scope.cancel()


async def until_answers(client: Client) -> None:
    """The service makes its socket when it is ready; the breaker tries until then."""
    with trio.fail_after(60):
        while True:
            try:
                await client.info()
                return
            except RuntimeUnavailable:
                await client.wait_health(client.health)


class TestPodman(RuntimeContract):
    @pytest.fixture
    def image(self) -> str:
        return IMAGE


async def test_an_end_within_milliseconds_is_not_missed(runtime, host):
    found = await runtime.image(IMAGE)
    made = await runtime.create_pod(pod_payload("quick"))
    await runtime.start(made.infra_id)
    for attempt, (command, code) in enumerate([("true", 0), ("false", 1)]):
        payload = container_payload(
            "quick", made.id, found.id, command=[f"/bin/{command}"], attempt=attempt
        )
        container = await runtime.create_container(payload)
        pid = await runtime.start(container)
        with trio.fail_after(30):
            assert (await runtime.wait_exit(container, pid)).code == code
    await runtime.remove_pod(made.id)


async def test_an_end_that_left_no_file_is_asked_for(runtime, host):
    """As after a restart of the agent, when Podman has long cleaned up."""
    found = await runtime.image(IMAGE)
    made = await runtime.create_pod(pod_payload("late"))
    await runtime.start(made.infra_id)
    payload = container_payload("late", made.id, found.id, command=["/bin/false"])
    container = await runtime.create_container(payload)
    pid = await runtime.start(container)
    with trio.fail_after(30):
        await runtime.wait_exit(container, pid)
        await trio.sleep(1)
        assert (await runtime.wait_exit(container, 0)).code == 1
    await runtime.remove_pod(made.id)


async def test_hung_service_opens_the_breaker_and_heals(host, config, nursery, monkeypatch):
    monkeypatch.setattr(client_module, "SLOW_CALL_S", 0.3)
    monkeypatch.setattr(client_module, "PING_TIMEOUT_S", 0.3)
    with service(host) as group, Client(config) as client:
        await nursery.start(client.run)
        await until_answers(client)
        os.killpg(group, signal.SIGSTOP)
        with (
            trio.fail_after(20),
            pytest.raises(RuntimeUnavailable, match="Podman is not responding"),
        ):
            await client.image(IMAGE)
        assert not client.health.ok
        with trio.fail_after(1), pytest.raises(RuntimeUnavailable, match="Podman is unavailable"):
            await client.image(IMAGE)  # at once, without a thread
        os.killpg(group, signal.SIGCONT)
        with trio.fail_after(30):
            assert (await client.wait_health(client.health)).ok
        assert await client.image(IMAGE) is not None
        nursery.cancel_scope.cancel()


async def test_dead_service_is_told_at_once_and_found_again(host, config, nursery):
    with Client(config) as client:
        await nursery.start(client.run)
        with service(host):
            await until_answers(client)
        with trio.fail_after(10), pytest.raises(RuntimeUnavailable):
            await client.image(IMAGE)
        down = client.health
        assert isinstance(down, RuntimeHealth)
        assert not down.ok
        with service(host), trio.fail_after(60):
            assert (await client.wait_health(down)).ok
            assert await client.image(IMAGE) is not None
        nursery.cancel_scope.cancel()


async def test_anonymous_volumes_go_with_their_container_or_pod(runtime, host):
    host.podman("import", "--change=VOLUME=/cache", str(host.home / "root.tar"), "localhost/vol:1")
    found = await runtime.image("localhost/vol:1")
    made = await runtime.create_pod(pod_payload("leak"))
    for attempt in range(2):
        payload = container_payload("leak", made.id, found.id, command=["true"], attempt=attempt)
        last = await runtime.create_container(payload)
    await runtime.remove_container(last)
    assert len(host.podman("volume", "ls", "-q").split()) == 1
    await runtime.remove_pod(made.id)
    assert host.podman("volume", "ls", "-q") == ""


async def test_one_broken_image_does_not_hide_the_others(runtime, host):
    host.podman("import", "--change=USER=7", str(host.home / "root.tar"), "localhost/broken:1")
    before, broken = await runtime.images(), await runtime.image("localhost/broken:1")
    (folder,) = host.home.glob(f".local/share/containers/storage/*-images/{broken.id}")
    aside = folder.rename(host.home / "aside")
    try:
        after = await runtime.images()
    finally:
        aside.rename(folder)
    assert {(i.id, i.names, i.digests) for i in after} == {
        (i.id, i.names, i.digests) for i in before
    }


async def test_a_reused_seccomp_filter_is_the_one_that_crun_compiles(runtime, host):
    found = await runtime.image(IMAGE)
    made = await runtime.create_pod(pod_payload("filters"))
    await runtime.start(made.infra_id)
    attempts = itertools.count()

    async def run(**more):
        """Return whether the container was given a filter, and the one that it has."""
        payload = container_payload("filters", made.id, found.id, attempt=next(attempts))
        id = await runtime.create_container(payload | more)
        await runtime.start(id)
        config = json.loads((host.runtime / "crun" / id / "config.json").read_bytes())
        compiled = host.runtime / "crun" / id / "seccomp.bpf"
        is_given = seccomp_cache.ANNOTATION in config["annotations"]
        return is_given, compiled.read_bytes() if compiled.exists() else b""

    (is_given, usual), second = await run(), await run()
    assert not is_given
    assert second == (True, usual)
    (is_given, wider), second = await run(cap_add=["SYS_ADMIN"]), await run(cap_add=["SYS_ADMIN"])
    assert not is_given
    assert second == (True, wider)
    assert usual != wider
    assert await run(seccomp_profile_path="unconfined") == (False, b"")
    assert await run() == (True, usual)
    await runtime.remove_pod(made.id)


async def test_a_start_that_podman_was_killed_in_counts_as_one(runtime, host):
    found = await runtime.image(IMAGE)
    made = await runtime.create_pod(pod_payload("half"))
    await runtime.start(made.infra_id)
    id = await runtime.create_container(container_payload("half", made.id, found.id))

    async def listed():
        return next((c.phase, c.pid) for c in await runtime.list("half") if c.id == id)

    pid = await runtime.init(id)
    assert await listed() == (Phase.CREATED, 0)
    host.podman("unshare", "crun", "start", id)  # Podman's next step would be to store that.
    assert await listed() == (Phase.RUNNING, pid)
    assert await runtime.start(id) == pid
    runtime.signal(id, pid, signal.SIGKILL)
    with trio.fail_after(30):
        assert (await runtime.wait_exit(id, pid)).code == 137
    assert await runtime.start(id) not in (0, pid)
    await runtime.remove_pod(made.id)

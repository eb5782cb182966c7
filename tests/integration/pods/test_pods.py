"""Pods on real rootless Podman: run, end, restart, adopt, survive Podman's own troubles."""

from __future__ import annotations

import os
import signal
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

from tests.support.pods.podman_agent import Agent, running_agent
from tests.support.pods.podman_host import IMAGE, OTHER_IMAGE, PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("pods") as made:
        yield made


def document(shell: str = "exec sleep 1000", name: str = "", **spec):
    """A pod whose container runs a line of shell."""
    container = {"image": IMAGE, "command": ["/bin/sh", "-c", shell], **spec.pop("container", {})}
    spec.setdefault("terminationGracePeriodSeconds", 1)
    return pod_document(name or f"p{uuid.uuid4().hex[:8]}", container=container, **spec)


async def create(agent: Agent, doc) -> str:
    await agent.tell(do="create", doc=doc)
    return doc["metadata"]["name"]


async def remove(agent: Agent, *names: str) -> None:
    for name in names:
        await agent.tell(do="delete", name=name, grace=0)
    with trio.fail_after(60):
        while set((await agent.tell(do="report"))["names"]) & set(names):  # noqa: ASYNC110
            await trio.sleep(0.1)  # what we wait for is in another process


async def pid_of(agent: Agent, name: str) -> int:
    running = (await agent.tell(do="report"))["running"]
    return int(running[f"{name}/main"][1])


async def until_logged(host: PodmanHost, text: str) -> None:
    """conmon writes when the container speaks, a moment after it runs."""
    with trio.fail_after(20):
        while not logged(host, text):  # noqa: ASYNC110
            await trio.sleep(0.05)  # what we wait for is in another process


async def test_run_end_restart_remove(host):
    async with running_agent(host) as agent:
        name = await create(agent, document("echo hello from $HOSTNAME; exec sleep 1000"))
        first = await agent.until_running(name)
        assert first["restartCount"] == 0
        assert first["imageID"]
        await until_logged(host, f"hello from {name}")
        os.kill(await pid_of(agent, name), signal.SIGKILL)
        await agent.until(restarted(agent, name))
        last = agent.container(name)["lastState"]["terminated"]
        assert (last["exitCode"], last["signal"], last["reason"]) == (137, 9, "Error")
        await remove(agent, name)
        assert host.podman("ps", "-aq") == ""
        assert list(host.state.glob("pods/*")) == []


async def test_exit_codes_and_last_words_come_without_podman(host):
    async with running_agent(host) as agent:
        shell = "echo because > /dev/termination-log; exit 7"
        name = await create(agent, document(shell, restartPolicy="Never"))
        await agent.until(lambda: agent.phase(name) == "Failed")
        end = agent.container(name)["state"]["terminated"]
        assert (end["exitCode"], end["reason"], end["message"]) == (7, "Error", "because")
        good = await create(agent, document("exit 0", restartPolicy="OnFailure"))
        await agent.until(lambda: agent.phase(good) == "Succeeded")
        await remove(agent, name, good)


async def test_kill_9_of_the_agent_restarts_nothing(host):
    async with running_agent(host) as agent:
        name = await create(agent, document())
        before = await agent.until_running(name)
        pid = await pid_of(agent, name)
        await agent.kill()
    assert alive(pid)
    async with running_agent(host) as agent:
        assert agent.adopted is not None
        assert len(agent.adopted) == 1
        report = await agent.tell(do="report")
        assert report["running"][f"{name}/main"][:2] == [
            before["containerID"].removeprefix("podman://"), pid,
        ]  # fmt: skip
        # the adopted one's end is heard, though this agent never started it
        os.kill(pid, signal.SIGKILL)
        await agent.until(
            lambda: (
                agent.container(name).get("restartCount") == 1 and agent.container(name)["ready"]
            )
        )
        await remove(agent, name)


async def test_init_containers_run_first_in_the_same_pod(host):
    async with running_agent(host) as agent:
        volume = [{"name": "shared", "emptyDir": {}}]
        mounts = [{"name": "shared", "mountPath": "/shared"}]
        command = ["/bin/sh", "-c", "echo made > /shared/x"]
        init = {"name": "init", "image": IMAGE, "command": command, "volumeMounts": mounts}
        name = await create(
            agent,
            document(
                "echo init $(cat /shared/x); exec sleep 1000",
                initContainers=[init], volumes=volume, container={"volumeMounts": mounts},
            ),
        )  # fmt: skip
        await agent.until_running(name)
        assert (
            agent.container(name, "initContainerStatuses")["state"]["terminated"]["exitCode"] == 0
        )
        await until_logged(host, "init made")
        await remove(agent, name)


async def test_a_container_that_ignores_sigterm_is_killed_after_its_grace(host):
    async with running_agent(host) as agent:
        name = await create(agent, document("trap '' TERM; while :; do sleep 1; done"))
        await agent.until_running(name)
        pid = await pid_of(agent, name)
        began = trio.current_time()
        await agent.tell(do="delete", name=name, grace=2)
        await agent.until_gone(name)
        assert trio.current_time() - began >= 2
        assert not alive(pid)


async def test_a_container_of_another_user_hears_its_stop_signal(host):
    """Subordinate uids are not ours, but their user namespace is."""
    async with running_agent(host) as agent:
        shell = "trap 'exit 0' QUIT; trap '' TERM; while :; do sleep 0.2; done"
        other = {"image": OTHER_IMAGE, "command": ["/bin/sh", "-c", shell]}
        name = await create(agent, document(container=other))
        await agent.until_running(name)
        pid = await pid_of(agent, name)
        assert uid_of(pid) >= 100_000
        began = trio.current_time()
        await agent.tell(do="delete", name=name, grace=50)
        await agent.until_gone(name)
        assert trio.current_time() - began < 40  # by its signal, not by the end of its grace
        assert not alive(pid)


async def test_a_missing_image_and_a_missing_program(host):
    async with running_agent(host) as agent:
        image = {"image": "localhost/none:1", "command": ["/bin/true"]}
        lost = await create(agent, document(container=image))
        program = await create(agent, document(container={"command": ["/no/such/program"]}))
        await agent.until(lambda: agent.waiting(lost) == "ErrImagePull")
        await agent.until(lambda: agent.waiting(lost) == "ImagePullBackOff")

        def failed_to_start() -> bool:
            last = agent.container(program).get("lastState", {}).get("terminated", {})
            return last.get("reason") == "StartError"

        await agent.until(failed_to_start)
        last = agent.container(program)["lastState"]["terminated"]
        assert "/no/such/program" in last["message"]
        assert last["exitCode"] == 128
        await remove(agent, lost, program)


async def test_limits_do_not_keep_a_pod_from_running(host):
    """Where no controller is delegated (hybrid cgroups) limits cannot hold; the node says so."""
    async with running_agent(host) as agent:
        limits = {"resources": {"limits": {"cpu": "100m", "memory": "32Mi"}}}
        name = await create(agent, document(container=limits))
        await agent.until_running(name)
        report = await agent.tell(do="report")
        await agent.until(lambda: agent.health.get("health") is True)
        if report["limitsEnforced"]:
            assert "not enforced" not in agent.health["message"]
        else:
            assert "not enforced" in agent.health["message"]
        await remove(agent, name)


async def test_podmans_service_killed_then_back(host):
    async with running_agent(host) as agent:
        name = await create(agent, document())
        await agent.until_running(name)
        pid = await pid_of(agent, name)
        for service in service_pids(host):
            os.kill(service, signal.SIGKILL)
        second = await create(agent, document())
        await agent.until_running(second)
        assert await pid_of(agent, name) == pid
        await remove(agent, name, second)


async def test_podmans_service_hung_then_back(host):
    async with running_agent(host, podman_timeout_s=2.0) as agent:
        name = await create(agent, document())
        await agent.until_running(name)
        stopped = service_pids(host)
        for service in stopped:
            os.kill(service, signal.SIGSTOP)
        try:
            second = await create(agent, document())
            await agent.until(lambda: agent.health.get("health") is False)
            # the agent answers, and what needs no Podman goes on: a pod's end is seen
            os.kill(await pid_of(agent, name), signal.SIGKILL)
            await agent.until(lambda: not agent.container(name)["ready"])
        finally:
            for service in stopped:
                os.kill(service, signal.SIGCONT)
        await agent.until_running(second)
        await agent.until(restarted(agent, name))
        await agent.until(lambda: agent.health.get("health") is True)
        await remove(agent, name, second)


async def test_conmon_killed_too(host):
    """Nobody is left to write the exit file: the pidfd tells, and the pod heals."""
    async with running_agent(host) as agent:
        name = await create(agent, document())
        await agent.until_running(name)
        pid = await pid_of(agent, name)
        conmon = parent_of(pid)
        os.kill(conmon, signal.SIGKILL)
        os.kill(pid, signal.SIGKILL)
        await agent.until(restarted(agent, name))
        await remove(agent, name)


async def test_a_lost_infra_container_is_replaced(host):
    async with running_agent(host) as agent:
        name = await create(agent, document(shareProcessNamespace=True))
        await agent.until_running(name)
        infra = host.podman(
            "ps", "-q", "--no-trunc", "--filter", f"name=edgek_default_{name}.*-infra"
        )
        inspected = host.podman("inspect", "--format", "{{.State.Pid}}", infra.strip())
        os.kill(int(inspected), signal.SIGKILL)
        await agent.until(restarted(agent, name))
        await remove(agent, name)
        assert host.podman("ps", "-aq") == ""


def logged(host: PodmanHost, text: str) -> bool:
    return any(text in p.read_text() for p in host.state.glob("pods/*/logs/main/*.log"))


def alive(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()


def uid_of(pid: int) -> int:
    return Path(f"/proc/{pid}").stat().st_uid


def restarted(agent: Agent, name: str) -> Callable[[], bool]:
    """The container runs again, for the first time."""
    return lambda: (
        agent.container(name).get("restartCount") == 1 and bool(agent.container(name)["ready"])
    )


def service_pids(host: PodmanHost) -> list[int]:
    """Every process of this host's `podman system service`."""
    out = []
    for entry in Path("/proc").iterdir():
        if not entry.name.isdigit():
            continue
        try:
            words = (entry / "cmdline").read_bytes().split(b"\0")
            home = f"HOME={host.home}".encode() in (entry / "environ").read_bytes().split(b"\0")
        except OSError:
            continue
        if home and b"service" in words and b"system" in words:
            out.append(int(entry.name))
    return out


def parent_of(pid: int) -> int:
    stat = Path(f"/proc/{pid}/stat").read_text()
    return int(stat.rpartition(")")[2].split()[1])

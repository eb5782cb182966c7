"""Pods without an infra container on real Podman: what they share, and what they leave behind."""

import os
import signal
from pathlib import Path

import pytest
import trio

from edgek.host.runtime.exec.oci import conmon_of
from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import IMAGE, PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman


@pytest.fixture
def host():
    with PodmanHost("light") as made:
        yield made


def shell(line):
    return {"image": IMAGE, "command": ["/bin/sh", "-c", line]}


async def create(agent, name, line="exec sleep 1000", **spec):
    container = shell(line) | spec.pop("container", {})
    doc = pod_document(name, container=container, terminationGracePeriodSeconds=1, **spec)
    return (await agent.tell(do="create", doc=doc))["uid"]


async def remove(agent, name):
    await agent.tell(do="delete", name=name, grace=0)
    with trio.fail_after(60):
        while name in (await agent.tell(do="report"))["names"]:  # noqa: ASYNC110
            await trio.sleep(0.1)


async def until(condition):
    with trio.fail_after(30):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.05)  # It happens in another process.


async def pid_of(agent, container):
    with trio.fail_after(30):
        while container not in (running := (await agent.tell(do="report"))["running"]):  # noqa: ASYNC110
            await trio.sleep(0.05)
    return running[container][1]


async def crash(agent, name):
    """Kill the pod's container, and return the pid of its next run."""
    count = agent.container(name)["restartCount"]
    os.kill(await pid_of(agent, f"{name}/main"), signal.SIGKILL)
    await agent.until(lambda: agent.container(name)["restartCount"] > count)
    await agent.until_running(name)
    return await pid_of(agent, f"{name}/main")


def pause_pid(host):
    return int((host.runtime / "libpod/tmp/pause.pid").read_text())


def mounts(host):
    """Return the namespaces, shared memory and root file systems that Podman has mounted."""
    lines = Path(f"/proc/{pause_pid(host)}/mounts").read_text().splitlines()
    places = (line.split()[1] for line in lines)
    ours = (Path(place) for place in places if place.startswith(str(host.home)))
    return sorted(place.name for place in ours if place.name != "overlay")


def shared(pid):
    """Return what the containers of a pod have in common."""
    namespaces = [os.readlink(f"/proc/{pid}/ns/{name}") for name in ("net", "ipc")]
    return (*namespaces, os.stat(f"/proc/{pid}/root/dev/shm").st_dev)


def read(pid, path):
    return Path(f"/proc/{pid}/root{path}").read_text()


def assert_nothing_is_left(host):
    assert host.podman("ps", "-aq") == ""
    assert mounts(host) == []
    assert list(host.state.glob("run/sandboxes/*")) == []
    assert list(host.state.glob("run/cleanups/*")) == []


async def test_its_namespaces_outlast_each_of_its_containers(host):
    async with running_agent(host) as agent:
        first = {"name": "first", **shell("echo $HOSTNAME > /dev/shm/note")}
        await create(agent, "web", initContainers=[first])
        await create(agent, "other")
        for name in ("web", "other"):
            await agent.until_running(name)
        assert host.podman("pod", "ps", "-q") == ""
        assert len(host.podman("ps", "-q").split()) == 2
        pid = await pid_of(agent, "web/main")
        before = shared(pid)
        assert set(before).isdisjoint(shared(await pid_of(agent, "other/main")))
        assert set(before).isdisjoint(shared(os.getpid()))

        debug = {"name": "look", "targetContainerName": "main", **shell("exec sleep 1000")}
        beside = {"name": "beside", **shell("exec sleep 1000")}
        await agent.tell(do="edit", name="web", spec={"ephemeralContainers": [debug, beside]})
        assert shared(await pid_of(agent, "web/look")) == before
        assert shared(await pid_of(agent, "web/beside")) == before
        pid = await crash(agent, "web")
        assert shared(pid) == before
        assert read(pid, "/dev/shm/note") == "web\n"

        for name in ("web", "other"):
            await remove(agent, name)
    assert_nothing_is_left(host)


async def test_a_pod_with_an_infra_container_keeps_running_beside_light_ones(host):
    async with running_agent(host, light=False) as agent:
        await create(agent, "old")
        await agent.until_running("old")
        pid = await pid_of(agent, "old/main")
    async with running_agent(host) as agent:
        await create(agent, "new")
        await agent.until_running("new")
        assert await pid_of(agent, "old/main") == pid
        (name,) = host.podman("pod", "ps", "--format", "{{.Name}}").split()
        assert name.startswith("edgek_default_old_")
        for name in ("old", "new"):
            await remove(agent, name)
    assert_nothing_is_left(host)


async def test_the_next_agent_finds_a_pod_that_has_no_container_yet(host):
    async with running_agent(host) as agent:
        await create(
            agent, "web", container={"image": "localhost/none:1", "imagePullPolicy": "Never"}
        )
        await until(lambda: mounts(host) == ["ipc", "net", "shm"])
    async with running_agent(host) as agent:
        assert len(list(host.state.glob("run/sandboxes/*"))) == 1
        await remove(agent, "web")
    assert_nothing_is_left(host)


async def test_the_end_of_podmans_pause_process_stops_nothing(host):
    async with running_agent(host) as agent:
        await create(agent, "web")
        await agent.until_running("web")
        pid, pause = await pid_of(agent, "web/main"), pause_pid(host)
        os.kill(pause, signal.SIGKILL)
        await until(lambda: not os.path.exists(f"/proc/{pause}/ns/mnt"))
        assert await pid_of(agent, "web/main") == pid
    async with running_agent(host) as agent:
        await agent.until_running("web")
        assert await pid_of(agent, "web/main") == pid
        await crash(agent, "web")
        await remove(agent, "web")
    assert_nothing_is_left(host)


async def test_the_agent_cleans_up_after_a_finished_pod(host):
    async with running_agent(host) as agent:
        await create(agent, "job", "exit 3", restartPolicy="Never")
        await agent.until(lambda: agent.phase("job") == "Failed")
        await until(lambda: not list(host.state.glob("run/cleanups/*")))
        assert mounts(host) == []
        assert agent.container("job")["state"]["terminated"]["exitCode"] == 3


async def test_podman_cleans_up_by_itself_while_no_agent_runs(host):
    async with running_agent(host) as agent:
        await create(agent, "job", restartPolicy="Never")
        await agent.until_running("job")
        pid = await pid_of(agent, "job/main")
    assert "merged" in mounts(host)
    os.kill(pid, signal.SIGKILL)
    await until(lambda: "merged" not in mounts(host))
    async with running_agent(host) as agent:
        await agent.until(lambda: agent.phase("job") == "Failed")
        assert agent.container("job")["state"]["terminated"]["exitCode"] == 137
        await until(lambda: mounts(host) == [])


async def test_the_next_agent_cleans_up_what_a_killed_one_has_left(host):
    async with running_agent(host) as agent:
        await create(agent, "job", restartPolicy="Never")
        await agent.until_running("job")
        pid = await pid_of(agent, "job/main")
        conmon = conmon_of(pid).pid
        os.kill(agent.pid, signal.SIGSTOP)
        os.kill(pid, signal.SIGKILL)
        await until(lambda: not os.path.exists(f"/proc/{conmon}/ns/mnt"))
    assert "merged" in mounts(host)  # So conmon has started no Podman.
    async with running_agent(host) as agent:
        await agent.until(lambda: agent.phase("job") == "Failed")
        assert agent.container("job")["state"]["terminated"]["exitCode"] == 137
        await until(lambda: mounts(host) == [])

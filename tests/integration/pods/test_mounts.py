"""What containers really see of their volumes, on real rootless Podman."""

from __future__ import annotations

import base64
import json
import os
import signal
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio

from edgek import syscalls
from edgek.api.grant import HOST_MOUNTS, HOST_PID, Grant
from edgek.host.facts import grant_file
from tests.support.pods.podman_agent import Agent, running_agent
from tests.support.pods.podman_host import IMAGE, OTHER_IMAGE, PodmanHost, root_archive
from tests.support.pods.podman_rig import pod_document
from tests.support.pods.registry import Registry

pytestmark = pytest.mark.podman


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("volumes") as made:
        yield made


def configmap(name: str, **data: str) -> dict[str, object]:
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": data}


async def until(condition: Callable[[], bool]) -> None:
    """For what happens in a container."""
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.05)  # another process' files: nobody tells


async def run_pod(agent: Agent, name: str, shell: str = "", **spec: object) -> Path:
    """Its container's file system, once it runs."""
    container = {"image": IMAGE, "command": ["/bin/sh", "-c", f"{shell}\nexec sleep 1000"]}
    container |= spec.pop("container", {})  # type: ignore[arg-type]
    spec.setdefault("terminationGracePeriodSeconds", 1)
    await agent.tell(do="create", doc=pod_document(name, container=container, **spec))
    await agent.until_running(name)
    running = (await agent.tell(do="report"))["running"]
    return Path(f"/proc/{running[f'{name}/main'][1]}/root")


async def test_projections_show_and_follow_their_objects(host):
    async with running_agent(host) as agent:
        await agent.tell(do="put", doc=configmap("c", a="1"))
        own = {"path": "pod/name", "fieldRef": {"fieldPath": "metadata.name"}}
        sources = [{"configMap": {"name": "c"}}, {"downwardAPI": {"items": [own]}}]
        root = await run_pod(
            agent, "shows",
            volumes=[{"name": "v", "projected": {"sources": sources}}],
            container={"volumeMounts": [{"name": "v", "mountPath": "/v"}]},
        )  # fmt: skip
        assert (root / "v/a").read_text() == "1"
        assert (root / "v/pod/name").read_text() == "shows"
        await agent.tell(do="put", doc=configmap("c", a="2", b="3"))
        await until(lambda: (root / "v/b").exists())
        assert (root / "v/a").read_text() == "2"
        assert agent.container("shows")["restartCount"] == 0


def mounts_of(host: PodmanHost, part: str) -> list[str]:
    """In Podman's own mount namespace."""
    pause = (host.runtime / "libpod/tmp/pause.pid").read_text().strip()
    return [line for line in Path(f"/proc/{pause}/mountinfo").read_text().splitlines()
            if part in line]  # fmt: skip


async def test_parts_of_volumes(host):
    async with running_agent(host) as agent:
        await agent.tell(do="put", doc=configmap("files", conf="1", other="x"))
        env = [{"name": "ME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
        mounts = [
            {"name": "data", "mountPath": "/whole"},
            {"name": "data", "mountPath": "/made", "subPath": "deep/er"},
            {"name": "data", "mountPath": "/mine", "subPathExpr": "by-name/$(ME)"},
            {"name": "files", "mountPath": "/etc/app.conf", "subPath": "conf"},
        ]
        volumes = [{"name": "data", "emptyDir": {}},
                   {"name": "files", "configMap": {"name": "files"}}]  # fmt: skip
        root = await run_pod(
            agent, "parts", "echo a > /made/a; echo b > /mine/b", volumes=volumes,
            container={"volumeMounts": mounts, "env": env},
        )  # fmt: skip
        await until(lambda: (root / "whole/by-name/parts/b").exists())
        assert (root / "whole/deep/er/a").read_text() == "a\n"
        assert (root / "etc/app.conf").read_text() == "1"
        # another container's links lead nowhere but into the volume, also when it starts anew
        (root / "whole/deep/er").rename(root / "whole/deep/old")
        (root / "whole/deep/er").symlink_to("/proc/self/root/etc")
        await agent.tell(do="put", doc=configmap("files", conf="2"))
        running = (await agent.tell(do="report"))["running"]
        os.kill(running["parts/main"][1], signal.SIGKILL)
        await agent.until(lambda: agent.waiting("parts") == "CreateContainerConfigError")
        words = agent.container("parts")["state"]["waiting"]["message"]
        assert "deep/er leads out of the volume" in words
        assert mounts_of(host, "/sub-path/")
        await agent.tell(do="delete", name="parts", grace=0)
        await agent.until_gone("parts")
        await until(lambda: not mounts_of(host, "/sub-path/"))  # they went with their places


async def test_memory_and_a_pod_that_fills_the_disk(host):
    async with running_agent(host) as agent:
        volumes = [
            {"name": "fast", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}},
            {"name": "disk", "emptyDir": {"sizeLimit": "2Mi"}},
        ]
        mounts = [{"name": v["name"], "mountPath": f"/{v['name']}"} for v in volumes]
        # as another user: what it writes belongs to a subordinate id, closed to the agent's user
        shell = (
            "mkdir -m 700 /disk/own; while ! cat /disk/go; do sleep 0.1; done; "
            "cat /dev/zero > /fast/full; cat /bin/busybox /bin/busybox /bin/busybox > /disk/own/x"
        )
        root = await run_pod(
            agent, "fills", shell, volumes=volumes, restartPolicy="Never",
            container={"image": OTHER_IMAGE, "volumeMounts": mounts},
        )  # fmt: skip
        assert os.statvfs(root / "fast").f_blocks * os.statvfs(root / "fast").f_frsize == 1 << 20
        (root / "disk/go").touch()
        await agent.until(lambda: agent.phase("fills") == "Failed")
        status = agent.status["fills"]
        assert status["reason"] == "Evicted"
        assert status["message"] == 'Usage of EmptyDir volume "disk" exceeds the limit "2Mi". '


async def test_any_user_of_the_group_has_the_volumes(host):
    async with running_agent(host) as agent:
        await agent.tell(do="put", doc=configmap("c", key="1"))
        closed = {"name": "c", "defaultMode": 0o400}
        volumes = [
            {"name": "data", "emptyDir": {"mode": 0o700}},
            {"name": "fast", "emptyDir": {"medium": "Memory", "mode": 0o700}},
            {"name": "conf", "configMap": closed},
        ]
        mounts = [{"name": v["name"], "mountPath": f"/{v['name']}"} for v in volumes]
        root = await run_pod(
            agent, "grouped", "cat /conf/key > /data/read; echo x > /fast/x; echo done > /tmp/done",
            volumes=volumes, container={"volumeMounts": mounts},
            securityContext={"runAsUser": 1234, "runAsGroup": 1234, "fsGroup": 2000},
        )  # fmt: skip
        await until(lambda: (root / "tmp/done").exists())
        assert (root / "data/read").read_text() == "1"
        assert (root / "fast/x").read_text() == "x\n"
        group = (root / "data").stat().st_gid
        assert group == (root / "data/read").stat().st_gid == (root / "fast/x").stat().st_gid
        await agent.tell(do="put", doc=configmap("c", key="2"))
        await until(lambda: (root / "conf/key").read_text() == "2")
        assert (root / "conf/key").stat().st_gid == group


async def test_what_a_pod_is_called_and_whom_it_asks(host):
    async with running_agent(host) as agent:
        root = await run_pod(
            agent, "names", "cat /proc/sys/kernel/hostname > /tmp/name",
            hostname="db", subdomain="pg", setHostnameAsFQDN=True,
            hostAliases=[{"ip": "192.0.2.7", "hostnames": ["printer.lan"]}],
        )  # fmt: skip
        await until(lambda: (root / "tmp/name").exists() and bool((root / "tmp/name").read_text()))
        assert (root / "tmp/name").read_text() == "db.pg.default.svc.cluster.local\n"
        assert "192.0.2.7\tprinter.lan\n" in (root / "etc/hosts").read_text()


async def test_an_image_of_a_private_registry(host):
    """The registry asks who it is; the password is in no file of Podman or the agent."""
    password = "canary-" + uuid.uuid4().hex
    with Registry(root_archive(), "small:1") as registry:
        registry.lock("me", password)
        conf = host.home / ".config/containers/registries.conf"
        host.run("mkdir", "-p", str(conf.parent))
        conf.write_text(registry.settings())
        async with running_agent(host) as agent:
            await agent.tell(do="put", doc=pull_secret("door", registry.address, "me", password))
            private = {"image": f"{registry.address}/small:1"}
            doc = pod_document("stranger", container=private)
            await agent.tell(do="create", doc=doc)
            await agent.until(lambda: agent.waiting("stranger") == "ErrImagePull")
            await run_pod(agent, "guest", container=private, imagePullSecrets=[{"name": "door"}])
    told = [
        path
        for place in (host.home, host.runtime)
        for path in place.rglob("*")
        if path.is_file() and password.encode() in path.read_bytes()
    ]
    assert told == []


def pull_secret(name: str, registry: str, user: str, password: str) -> dict[str, object]:
    auths = {"auths": {registry: {"username": user, "password": password}}}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": "kubernetes.io/dockerconfigjson",
        "metadata": {"name": name, "namespace": "default"},
        "data": {".dockerconfigjson": base64.b64encode(json.dumps(auths).encode()).decode()},
    }


async def test_a_pod_in_the_hosts_network(host):
    async with running_agent(host, host_network_pods=True) as agent:
        await run_pod(agent, "within", hostNetwork=True)
        running = (await agent.tell(do="report"))["running"]
        pid = running["within/main"][1]
        assert os.readlink(f"/proc/{pid}/ns/net") == os.readlink("/proc/self/ns/net")


async def test_a_host_pid_pod_stays_in_its_mounts_and_leaves_no_process(host):
    grants = host.home / "grants.json"
    grant_file.write(
        grants, [grant_file.GrantEntry(Grant(type=t)) for t in (HOST_PID, HOST_MOUNTS)]
    )
    pid = (host.runtime / "libpod/tmp/pause.pid").read_text().strip()
    disk = host.home / "disk"  # Only Podman's mount namespace has it.
    mount = [
        "nsenter",
        "-m",
        "-t",
        pid,
        "mount",
        "--make-shared",
        "-o",
        "X-mount.mkdir",
        "-t",
        "tmpfs",
        "x",
    ]
    await trio.run_process([*mount, str(disk)])
    shell = f"""mkdir -p /tmp; setsid sleep 1000 & echo $! > /tmp/child
        (cat /hproc/{pid}/comm; ls /proc/{pid}/root/) > /tmp/seen 2>&1; touch /tmp/done"""
    follows = {"readOnly": True, "mountPropagation": "HostToContainer"}
    container = {
        "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}},
        "volumeMounts": [
            {"name": "root", "mountPath": "/host", **follows},
            {"name": "proc", "mountPath": "/hproc"},
        ],
    }
    volumes = [{"name": n, "hostPath": {"path": p}} for n, p in (("root", "/"), ("proc", "/proc"))]
    async with running_agent(host, grants_file=str(grants)) as agent:
        root = await run_pod(
            agent, "watch", shell, hostPID=True, volumes=volumes, container=container
        )
        await until((root / "tmp/done").exists)
        name, refusal = (root / "tmp/seen").read_text().splitlines()
        assert name == (await trio.Path(f"/proc/{pid}/comm").read_text()).strip()
        assert "Permission denied" in refusal
        rows = [line.split() for line in (root.parent / "mountinfo").read_text().splitlines()]
        below = [row for row in rows if Path(row[4]).is_relative_to("/host")]
        assert {row[5][:2] for row in below} == {"ro"}
        await trio.run_process([*mount, f"{disk}/late"])
        await until(lambda: f" /host{disk}/late ro," in (root.parent / "mountinfo").read_text())

        child = syscalls.pidfd_open(int((root / "tmp/child").read_text()))
        await agent.tell(do="delete", name="watch", grace=1)
        with trio.fail_after(60):
            await trio.lowlevel.wait_readable(child)
        os.close(child)
        await agent.until_gone("watch")


async def mount_disk(host: PodmanHost, place: Path) -> None:
    """Mount a disk with a file on it, in Podman's mount namespace."""
    pid = (host.runtime / "libpod/tmp/pause.pid").read_text().strip()
    mount = 'mount --make-shared -o X-mount.mkdir,mode=777 -t tmpfs x "$0" && touch "$0/photo"'
    await trio.run_process(["nsenter", "-m", "-t", pid, "sh", "-c", mount, str(place)], umask=0o22)


async def test_a_read_only_mount_is_read_only_in_the_disks_below_it(host):
    top, own = host.home / "media", host.home / "own"
    for place in (top, top / "usb", top / "usb/inner", top / "cache", own, own / "usb"):
        await mount_disk(host, place)
    mounts = [
        {"name": "top", "mountPath": "/plain", "readOnly": True},
        {"name": "top", "mountPath": "/part", "readOnly": True, "subPath": "usb"},
        {"name": "top", "mountPath": "/mixed", "readOnly": True},
        {"name": "own", "mountPath": "/mixed/cache"},
        {"name": "top", "mountPath": "/open"},
        {"name": "dev", "mountPath": "/dev", "readOnly": True},
    ]
    paths = {"top": top, "own": own, "dev": "/dev"}
    volumes = [{"name": name, "hostPath": {"path": str(path)}} for name, path in paths.items()]
    closed = "plain plain/usb plain/usb/inner part part/inner mixed mixed/usb mixed/usb/inner"
    opened = "mixed/cache mixed/cache/usb open open/usb dev/shm"
    shell = f"""for at in {closed} {opened}; do touch /$at/new && echo $at; done > /written
        touch /done"""
    async with running_agent(host) as agent:
        container = {"volumeMounts": mounts}
        root = await run_pod(agent, "reads", shell, volumes=volumes, container=container)
        await until((root / "done").exists)
        assert (root / "written").read_text().split() == opened.split()

        await mount_disk(host, top / "late")
        assert (root / "plain/late").is_dir()
        assert not (root / "plain/late/photo").exists()
        await agent.tell(do="delete", name="reads", grace=0)
        await agent.until_gone("reads")

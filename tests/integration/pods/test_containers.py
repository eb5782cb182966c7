"""What a pod's spec says of its containers, on real rootless Podman: several features a pod."""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from edgek.api.pod import DEVICES_ACCESSIBLE
from edgek.api.podspec import options
from edgek.api.podspec.sysctls import ALLOWED
from tests.integration.pods.real_pods import end, said, shell, start, until_said
from tests.support.pods.podman_agent import Agent, running_agent
from tests.support.pods.podman_host import IMAGE, PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("containers") as made:
        yield made


def rights(text: str) -> dict[str, str]:
    """What a /proc/PID/status says of a process' ids and rights."""
    fields = ("Uid", "Gid", "Groups", "CapEff", "CapBnd", "NoNewPrivs", "Seccomp")
    lines = dict(line.split(":\t", 1) for line in text.splitlines() if ":\t" in line)
    return {field: lines[field].strip() for field in fields}


async def test_variables_and_hooks(host):
    """The hooks run inside the container, see its variables, and speak through its own log."""
    volume = {"volumes": [{"name": "v", "hostPath": {"path": str(host.home / "kept")}}]}
    host.run("mkdir", "-p", str(host.home / "kept"))
    limit = {"resource": "limits.memory", "divisor": "1Mi"}
    container = shell(
        "trap 'echo term >> /v/order; exit 0' TERM; while :; do sleep 0.1; done",
        args=["ignored", "$(SIZE)"],
        env=[
            {"name": "MEM", "valueFrom": {"resourceFieldRef": limit}},
            {"name": "SIZE", "value": "$(MEM)M $$(MEM)"},
        ],
        resources={"limits": {"memory": "64Mi"}},
        volumeMounts=[{"name": "v", "mountPath": "/v"}],
        lifecycle={
            "postStart": {"exec": {"command": ["sh", "-c", 'echo "start $SIZE" >> /v/order']}},
            "preStop": {"exec": {"command": ["sh", "-c", "echo stop >> /v/order"]}},
        },
    )
    async with running_agent(host) as agent:
        name = await start(agent, pod_document("hooks", container=container, **volume))
        order = host.home / "kept" / "order"
        assert order.read_text() == "start 64M $(MEM)\n"
        await end(agent, name)
        assert order.read_text().splitlines()[1:] == ["stop", "term"]


async def test_a_sidecar_starts_first_ends_last_and_keeps_no_job_alive(host):
    """It serves an init container, too, once its startup probe has succeeded."""
    volumes = [{"name": "v", "emptyDir": {}}]
    mounts = {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    proxy = shell(
        "trap 'echo proxy ends; exit 0' TERM; sleep 1; echo up > /v/up;"
        " while :; do sleep 0.1; done",
        name="proxy", restartPolicy="Always",
        startupProbe={"exec": {"command": ["cat", "/v/up"]}, "periodSeconds": 1}, **mounts,
    )  # fmt: skip
    setup = shell("cat /v/up > /v/setup", name="setup", **mounts)
    main = shell("cat /v/setup; exit 0", **mounts)
    async with running_agent(host) as agent:
        doc = pod_document(
            "job", container=main, volumes=volumes, restartPolicy="Never",
            initContainers=[proxy, setup],
        )  # fmt: skip
        await agent.tell(do="create", doc=doc)
        await agent.until(lambda: agent.phase("job") == "Succeeded")
        assert said(host) == "up"
        assert said(host, "proxy") == "proxy ends"
        ended = agent.container("job", "initContainerStatuses")["state"]["terminated"]
        assert (ended["exitCode"], ended["reason"]) == (0, "Completed")
        await end(agent, "job")


async def test_users_and_rights(host):
    """As the kernel has them; a hook that joins the container has no more."""
    places = {"volumes": [{"name": "v", "emptyDir": {}}]}
    look = "cat /proc/self/status"
    container = shell(
        f"{look}; echo x > /made || echo read-only; exec sleep 1000",
        volumeMounts=[{"name": "v", "mountPath": "/v"}],
        lifecycle={"postStart": {"exec": {"command": ["sh", "-c", f"{look} > /v/hook"]}}},
        securityContext={
            "runAsUser": 1234, "readOnlyRootFilesystem": True, "allowPrivilegeEscalation": False,
            "capabilities": {"drop": ["ALL"]},
        },
    )  # fmt: skip
    whole = {"runAsGroup": 55, "supplementalGroups": [66], "runAsNonRoot": True}
    async with running_agent(host) as agent:
        doc = pod_document("rights", container=container, securityContext=whole, **places)
        name = await start(agent, doc)
        await until_said(host, "read-only")
        lines = rights(said(host))
        assert lines["Uid"].split() == ["1234"] * 4
        assert lines["Gid"].split() == ["55"] * 4
        assert "66" in lines["Groups"].split()
        assert {int(lines[field], 16) for field in ("CapEff", "CapBnd")} == {0}
        assert (lines["NoNewPrivs"], lines["Seccomp"]) == ("1", "2")
        (hook,) = host.state.glob("pods/*/volumes/empty-dir/v/hook")
        assert rights(hook.read_text()) == lines
        await end(agent, name, grace=0)
        root = pod_document("root", container=shell("id"), securityContext={"runAsNonRoot": True})
        await agent.tell(do="create", doc=root)
        await agent.until(lambda: agent.waiting("root") == "CreateContainerConfigError")
        await end(agent, "root")


async def test_processes_that_see_each_other_and_last_words_in_another_place(host):
    other = {"name": "other", **shell("exec sleep 4321")}
    line = "until cat /proc/[0-9]*/cmdline | grep -q 4321; do sleep 0.1; done; echo seen > /tmp/end"
    main = shell(line, terminationMessagePath="/tmp/end")
    async with running_agent(host) as agent:
        doc = pod_document("shared", container=main, shareProcessNamespace=True)
        doc["spec"] |= {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
        doc["spec"]["containers"].append(other)
        await agent.tell(do="create", doc=doc)
        await agent.until(lambda: "terminated" in agent.container("shared")["state"])
        assert agent.container("shared")["state"]["terminated"]["message"] == "seen"
        await end(agent, "shared", grace=1)


async def test_an_ephemeral_container_sees_its_targets_processes(host):
    async with running_agent(host) as agent:
        name = await start(agent, pod_document("seen", container=shell("exec sleep 9876")))
        look = "cat /proc/[0-9]*/cmdline; exec sleep 1000"
        debugger = {"name": "look", "targetContainerName": "main", **shell(look)}
        await agent.tell(do="edit", name=name, spec={"ephemeralContainers": [debugger]})
        await until_said(host, "9876", "look")
        await end(agent, name, grace=0)


async def test_a_device_of_a_class(host):
    """One that only the agent's user may open, as a serial port of its group."""
    path = Path(f"/dev/edgek-test-{os.getpid()}")
    kind = "edgek.test/port"
    try:
        os.mknod(path, stat.S_IFCHR | 0o600, os.makedev(1, 5))  # zeros
    except PermissionError:
        pytest.skip("cannot make a device here")
    try:
        os.chown(path, host.state.stat().st_uid, -1)
        container = shell(f"busybox head -c 3 {path} | busybox od -t x1; exec sleep 1000")
        container["resources"] = {"limits": {kind: "1"}}
        async with running_agent(host, devices=[f"{kind}={path}"]) as agent:
            name = await start(agent, pod_document("serial", container=container))
            await until_said(host, "00 00 00")
            await end(agent, name, grace=0)
    finally:
        os.unlink(path)


@pytest.mark.parametrize(
    ("how", "mode", "opens"),
    [("class", 0o660, True), ("fsGroup", 0o660, False), ("fsGroup", 0o666, True),
     ("hostPath", 0o660, False), ("hostPath", 0o666, True)],
)  # fmt: skip
async def test_a_pod_says_whether_it_can_open_its_device(host, how, mode, opens):
    """It belongs to root and a group of the agent's user, as a serial port does."""
    path, kind = Path(f"/dev/edgek-test-{os.getpid()}"), "edgek.test/port"
    try:
        os.mknod(path, stat.S_IFCHR, os.makedev(1, 5))  # zeros
    except PermissionError:
        pytest.skip("cannot make a device here")
    try:
        os.chown(path, 0, host.state.stat().st_gid)
        await trio.Path(path).chmod(mode)
        container = shell(f"busybox head -c 0 {path}; echo {how} {mode} $?; exec sleep 1000")
        spec = {"securityContext": {"runAsUser": 1000, "runAsGroup": 1000}}
        if how == "hostPath":
            container["volumeMounts"] = [{"name": "d", "mountPath": str(path)}]
            spec["volumes"] = [{"name": "d", "hostPath": {"path": str(path), "type": "CharDevice"}}]
        else:
            container["resources"] = {"limits": {kind: "1"}}
            spec["securityContext"] |= {"fsGroup": 1000} if how == "fsGroup" else {}
        async with running_agent(host, devices=[f"{kind}={path}"]) as agent:
            name = await start(
                agent, pod_document(f"{how.lower()}-{mode}", container=container, **spec)
            )
            await until_said(host, f"{how} {mode} {int(not opens)}")
            types = [c["type"] for c in agent.status[name]["conditions"]]
            assert (DEVICES_ACCESSIBLE not in types) == opens
            await end(agent, name, grace=0)
    finally:
        os.unlink(path)


async def test_seccomp_profiles_and_privileged_containers(host):
    rule = {"names": ["sethostname"], "action": "SCMP_ACT_ERRNO", "errnoRet": 95}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    host.run("mkdir", "-p", str(host.state / "seccomp"))
    (host.state / "seccomp" / "own.json").write_text(json.dumps(profile))
    (host.state / "seccomp" / "own.json").chmod(0o644)
    look = "cat /proc/self/status; busybox hostname x; echo end; exec sleep 1000"
    kinds = {
        "open": {"seccompProfile": {"type": "Unconfined"}},
        "own": {
            "seccompProfile": {"type": "Localhost", "localhostProfile": "own.json"},
            "capabilities": {"add": ["SYS_ADMIN"]},
        },
        "all": {"privileged": True},
    }
    doc = pod_document("kinds")
    doc["spec"]["containers"] = [
        {"name": name, "securityContext": said_, **shell(look)} for name, said_ in kinds.items()
    ]
    async with running_agent(host, privileged_pods=True) as agent:
        name = await start(agent, doc)
        for container in kinds:
            await until_said(host, "end", container)
        assert rights(said(host, "open"))["Seccomp"] == "0"
        assert rights(said(host, "own"))["Seccomp"] == "2"
        assert "not supported" in said(host, "own"), "the profile's own errno, 95"
        capabilities = {name: int(rights(said(host, name))["CapEff"], 16) for name in kinds}
        assert capabilities["all"].bit_count() > 30 > capabilities["open"].bit_count()
        await end(agent, name, grace=0)


async def run_to_end(agent: Agent, doc: dict[str, Any]) -> None:
    name = doc["metadata"]["name"]
    doc["spec"]["restartPolicy"] = "Never"
    await agent.tell(do="create", doc=doc)
    await agent.until(lambda: agent.phase(name) in ("Succeeded", "Failed"))


async def test_any_user_may_listen_on_port_80_and_open_a_ping_socket(host):
    # The kernel's own check for ping sockets is the group range; busybox asks for raw sockets.
    container = shell(
        "httpd -p 80 && echo bound; echo $(cat /proc/sys/net/ipv4/ping_group_range)",
        securityContext={"runAsUser": 1000, "runAsGroup": 1000, "capabilities": {"drop": ["ALL"]}},
    )
    async with running_agent(host) as agent:
        await run_to_end(agent, pod_document("low", container=container))
        assert said(host).splitlines() == ["bound", "0 65536"]
        await end(agent, "low")


async def test_every_allowed_sysctl_is_applied(host):
    values = dict.fromkeys(ALLOWED, "1") | {
        "net.ipv4.ip_local_port_range": "20000 30000",
        "net.ipv4.ip_local_reserved_ports": "20080,21000-21010",
        "net.ipv4.ip_unprivileged_port_start": "1024",
        "net.ipv4.ping_group_range": "5 7",
        "net.ipv4.tcp_rmem": "4096 65536 131072",
        "net.ipv4.tcp_syncookies": "0",
        "net.ipv4.tcp_slow_start_after_idle": "0",
        "net.ipv4.tcp_wmem": "4096 32768 131072",
    }
    paths = [name.replace(".", "/") for name in values]
    container = shell(f"for f in {' '.join(paths)}; do echo $(cat /proc/sys/$f); done")
    whole = {"sysctls": [{"name": name, "value": value} for name, value in values.items()]}
    async with running_agent(host) as agent:
        await run_to_end(agent, pod_document("tuned", container=container, securityContext=whole))
        assert said(host).splitlines() == list(values.values()), agent.container("tuned")
        await end(agent, "tuned")


@pytest.mark.parametrize("field", ["runAsUser", "runAsGroup", "fsGroup", "supplementalGroups"])
@pytest.mark.long
async def test_an_id_beyond_the_subordinate_ones_is_named(host, field):
    whole = {field: [1000680000] if field == "supplementalGroups" else 1000680000}
    async with running_agent(host) as agent:
        doc = pod_document("high", container=shell("id"), securityContext=whole)
        await agent.tell(do="create", doc=doc)
        await agent.until(lambda: "out of range" in str(agent.container("high")["state"]))
        message = agent.container("high")["state"]["waiting"]["message"]
        assert f"ids 0 to 65536. Set securityContext.{field} to" in message
        await end(agent, "high")


async def test_the_options_from_docker(host):
    """One pod with an init, a named user, ulimits, /dev/shm, a filled claim and two VOLUMEs."""
    image = "localhost/edgek-test-volumes:1"
    setup = "cd /www; echo page > index; busybox chown 1000:7 index; busybox ln -s index l"
    host.podman("run", "--name", "base", "--network", "none", "--cgroups", "disabled", IMAGE,
                "/bin/sh", "-c", setup)  # fmt: skip
    host.podman("commit", "--change", "VOLUME=/www/sub", "--change", "VOLUME=/lost", "base", image)
    host.podman("rm", "base")
    line = (
        "id -un; cat /proc/1/comm /www/l; ulimit -Sn; ulimit -Hn; busybox stat -c %u:%g /www/index;"
        "busybox df -k /dev/shm | busybox awk 'END {print $2}';"
        "busybox mkdir -p /www/sub; echo kept > /www/sub/file"
    )
    mounts = [{"name": "v", "mountPath": "/www"}, {"name": "shm", "mountPath": "/dev/shm"}]
    volumes = [
        {"name": "v", "persistentVolumeClaim": {"claimName": "site"}},
        {"name": "shm", "emptyDir": {"medium": "Memory", "sizeLimit": "200Mi"}},
    ]
    container = shell(line, image=image, name="docker", volumeMounts=mounts)
    doc = pod_document("docker", container=container, volumes=volumes)
    doc["metadata"]["labels"] = {options.COMPOSE_SERVICE: "docker"}
    doc["metadata"]["annotations"] = {
        options.INIT: "docker",
        options.USERS: "docker=web",
        options.ULIMITS: "docker:nofile=100:200,docker:memlock=-1:-1",
        options.FILL_VOLUMES: "v",
    }
    async with running_agent(host) as agent:
        place = Path((await agent.tell(do="claim", name="site"))["path"])
        await run_to_end(agent, doc)
        assert agent.phase("docker") == "Succeeded", agent.status["docker"]
        await until_said(host, "204800", "docker")
        assert said(host, "docker").split() == [
            "web", "podman-init", "page", "100", "200", "1000:7", "204800",
        ]  # fmt: skip
        assert (place / "sub/file").read_text() == "kept\n"
        messages = {c["type"]: c.get("message") for c in agent.status["docker"]["conditions"]}
        assert "writes to '/lost'," in messages["edgek.dev/ImageVolumesKept"]
        await end(agent, "docker")

"""What holds for a pod holds for one without an infra container, under systemd and its units.

The tests of one Debian share a host, and run in their order.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator

import pytest

from edgek.host.install import sample
from edgek.host.install.system import VENV
from tests.installed.harness import cache, environments, pod_remains, releases
from tests.installed.harness.first_install import APT
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host, stalled_agent
from tests.installed.harness.pod_remains import light_pods, lines
from tests.support import release
from tests.support.polling import until, until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

USER_UNITS = f"{AS_EDGEK} systemctl --user"
RUNTIME_SETTING = "/etc/containers/containers.conf.d/runc.conf"
LAN_ADDRESS = "192.0.2.200"
CLOSED = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {matchLabels: {app: closed}}, policyTypes: [Egress]}
"""
POLICY = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: late}
spec:
  targets: {kind: Pod, selector: {matchLabels: {app: late}}}
  onPartition: witness
"""
KEPT = f"""
name: kept
services:
  app:
    image: {sample.IMAGE}
    restart: always
    read_only: true
    entrypoint: [sleep, "9999"]
    stop_grace_period: 1s
"""


@pytest.fixture(scope="module", params=[13, 12])
def host(request, boot) -> Iterator[Host]:
    if request.param == 13:
        host = boot("light13")
        environments.install(host, "--sample")
    else:
        host = boot("light12", debian=12)
        host.run(f"{APT} update; {APT} install --no-install-recommends python3 procps curl")
        host.fetch_wheel()
        host.run("v/bin/edgek install --sample --packages", timeout_s=900)
    host.run("edgek delete deployment,service hello")
    yield host
    host.down()


@pytest.fixture(autouse=True)
def nothing_remains(host) -> Iterator[None]:
    yield
    host.run("edgek compose -p kept down || :")
    host.run("edgek delete pods,networkpolicies,workloadpolicies --all")
    pod_remains.assert_nothing_remains(host)


def container(name: str = "main", line: str = "", **more: object) -> dict:
    """Without a `line`, it serves its host name at port 8080."""
    command = {"command": ["sh", "-c", line]} if line else {}
    return {"name": name, "image": sample.IMAGE, **command, **more}


def create(host: Host, name: str, *containers: dict, **spec: object) -> None:
    spec |= {"containers": containers or [container()], "terminationGracePeriodSeconds": 1}
    metadata = {"name": name, "labels": {"app": name}}
    doc = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    host.run("edgek create -f -", json.dumps(doc))


def status(host: Host, name: str) -> dict:
    return host.find(f"pod {name}").get("status", {})


def restarts(host: Host, name: str) -> list[int | None]:
    """Return each container's restarts, or None for one that does not run."""
    each = status(host, name).get("containerStatuses", ())
    return [c["restartCount"] if "running" in c["state"] else None for c in each]


def await_restarts(host: Host, name: str, *wanted: int) -> None:
    until_equal(lambda: restarts(host, name), list(wanted), PATIENCE_S)


def await_page(host: Host, address: str, name: str, port: int = 8080) -> None:
    ask = f"curl -sm 2 http://{address}:{port}/"
    until_equal(lambda: host.attempt(ask).stdout.split()[:1], [name], PATIENCE_S)


def ended(host: Host, name: str) -> int:
    """Wait for the end of a pod with one container, and return its exit code."""
    until(lambda: status(host, name).get("phase") in ("Succeeded", "Failed"), name, PATIENCE_S)
    return status(host, name)["containerStatuses"][0]["state"]["terminated"]["exitCode"]


def inspected(host: Host, name: str, field: str, index: int = 0) -> str:
    id = status(host, name)["containerStatuses"][index]["containerID"].removeprefix("podman://")
    return host.run(f"{AS_EDGEK} podman inspect --format '{{{{{field}}}}}' {id}").strip()


def pid(host: Host, name: str, index: int = 0) -> str:
    return inspected(host, name, ".State.Pid", index)


def network(host: Host, name: str, index: int = 0) -> str:
    return host.run(f"readlink /proc/{pid(host, name, index)}/ns/net")


def test_the_agent_and_not_conmon_cleans_up_after_an_exit(host):
    create(host, "once", restartPolicy="Never")
    await_restarts(host, "once", 0)
    assert light_pods(host) == ["once"]
    assert host.run(f"{AS_EDGEK} podman pod ps --quiet") == ""
    main = pid(host, "once")

    with stalled_agent(host):
        host.run(f"kill -KILL {main}")
        until_equal(lambda: lines(host, "pgrep -f '^[^ ]*(conmon|flock) |[ ]cleanup '"), [])
        assert any(place.endswith("/merged") for place in lines(host, pod_remains.MOUNTS))

    assert ended(host, "once") == 137
    until_equal(lambda: lines(host, f"{pod_remains.MOUNTS}; ls /run/edgek/cleanups"), [])
    assert "podman.cleanup" not in host.run("journalctl -u edgek")
    assert "/sandboxes/" not in host.run("journalctl -t podman")


@pytest.mark.parametrize("runtime", ["crun", "runc"])
def test_its_containers_share_what_outlasts_each_of_them(host, runtime):
    if runtime == "runc":
        shutil.copy(shutil.which("runc") or pytest.skip("needs runc"), host.path("/usr/bin"))
    host.run(f"cat > {RUNTIME_SETTING}", f'[engine]\nruntime = "{runtime}"\n')
    host.run(f"{USER_UNITS} stop podman.service")
    locked = {"securityContext": {"readOnlyRootFilesystem": True, "runAsUser": 1000}}
    note = "echo $HOSTNAME >> /dev/shm/note; touch /tmp/file || exec sleep 9999"
    try:
        create(host, "web", container(), container("locked", note, **locked))
        await_restarts(host, "web", 0, 0)
        assert inspected(host, "web", ".OCIRuntime") == runtime
        address, before = status(host, "web")["podIP"], network(host, "web")
        await_page(host, address, "web")

        host.run(f"kill -KILL {pid(host, 'web', 0)} {pid(host, 'web', 1)}")
        await_restarts(host, "web", 1, 1)

        await_page(host, address, "web")
        assert network(host, "web", 0) == network(host, "web", 1) == before
        look = "wget -qO- http://127.0.0.1:8080/; cat /dev/shm/note; pidof httpd"
        host.run(f"edgek debug web -c look --target main --image {sample.IMAGE} -- sh -c '{look}'")
        until_equal(lambda: len(lines(host, "edgek logs web -c look")), 4)
        assert lines(host, "edgek logs web -c look")[:3] == ["web unknown", "web", "web"]
        host.run("edgek delete pod web")
    finally:
        host.run(f"rm -f {RUNTIME_SETTING} /usr/bin/runc; {USER_UNITS} stop podman.service")


def test_a_policy_holds_for_the_first_packet(host):
    create(host, "web")
    await_restarts(host, "web", 0)
    await_page(host, address := status(host, "web")["podIP"], "web")
    host.run("edgek create -f -", CLOSED)
    for name in ("open", "closed"):
        ask = container(line=f"timeout 3 wget -qO- http://{address}:8080/; exit $?")
        create(host, name, ask, restartPolicy="Never")
    assert ended(host, "open") == 0
    assert ended(host, "closed") != 0
    assert "web" not in host.run("edgek logs closed")


def test_a_pod_on_the_hosts_network_that_mounts_the_host_sees_no_other_pods_memory(host):
    host.run("edgek host host-network; edgek host host-mounts")
    create(host, "early", container(line="touch /dev/shm/of-a-pod; exec sleep 9999"))
    await_restarts(host, "early", 0)
    paths = {"root": "/", "run": "/run", "dev": "/dev"}
    volumes = [{"name": name, "hostPath": {"path": path}} for name, path in paths.items()]
    follows = {"readOnly": True, "mountPropagation": "HostToContainer"}
    mounts = [{"name": name, "mountPath": f"/host/{name}", **follows} for name in paths]
    create(host, "node", container(volumeMounts=mounts), hostNetwork=True, volumes=volumes)
    await_page(host, "127.0.0.1", host.run("hostname").strip())
    create(host, "later", container(line="touch /dev/shm/of-a-pod; exec sleep 9999"))
    await_restarts(host, "later", 0)

    assert light_pods(host) == ["early", "later", "node"]
    find = "find /host/root/run /host/root/dev /host/run /host/dev /dev/shm"
    seen = lines(host, f"edgek exec node -- {find}")
    assert "/host/run/edgek" in seen
    assert [path for path in seen if "/edgek/" in path or path.endswith("/of-a-pod")] == []


def restart_agent(host: Host) -> None:
    host.run("systemctl restart edgek")


def kill_exec_helper(host: Host) -> None:
    host.run(f"{USER_UNITS} kill --signal=KILL 'edgek-exec@*'")


@pytest.mark.parametrize("fault", [restart_agent, kill_exec_helper])
def test_it_keeps_running(host, fault: Callable[[Host], None]):
    create(host, "web")
    await_restarts(host, "web", 0)
    address, main, before = status(host, "web")["podIP"], pid(host, "web"), network(host, "web")

    fault(host)

    create(host, "next")
    await_restarts(host, "next", 0)
    assert (restarts(host, "web"), pid(host, "web")) == ([0], main)
    host.run(f"kill -KILL {main}")
    await_restarts(host, "web", 1)
    await_page(host, address, "web")
    assert network(host, "web") == before


def restart_user_manager(host: Host) -> None:
    host.run("systemctl restart user@$(id -u edgek)")


def install_again(host: Host) -> None:
    host.run(f"cp -aT {VENV.parent} /root/program; edgek uninstall")
    assert pod_remains.remains(host, pod_remains.OF_THE_KERNEL) == {}
    assert not host.exists("/run/edgek")
    host.run(f"cp -aT /root/program {VENV.parent}; {VENV}/bin/edgek install")


@pytest.mark.parametrize(
    "fault", [restart_user_manager, Host.reboot, Host.cut_power_and_boot, install_again]
)
def test_it_comes_back_once_with_its_address(host, fault: Callable[[Host], None]):
    host.run("mkdir -p kept; cd kept; cat > compose.yaml; edgek compose up -d --wait", KEPT)
    create(host, "web")
    create(host, "once", container(line="echo ran; exec sleep 9999"), restartPolicy="Never")
    for name in ("web", "once"):
        await_restarts(host, name, 0)
    address, running = status(host, "web")["podIP"], light_pods(host)
    host.sync()

    fault(host)

    await_page(host, address, "web")
    assert ended(host, "once") != 0
    assert host.run("edgek logs once") == "ran\n"
    until_equal(lambda: light_pods(host), [name for name in running if name != "once"], PATIENCE_S)
    write = "edgek compose -p kept exec -T app touch /dev/shm/file"
    until(lambda: host.attempt(write).returncode == 0, "the Compose service", PATIENCE_S)
    until_equal(lambda: len(pod_remains.remains(host)["links"]), 2)


def test_a_container_whose_start_podman_did_not_record_runs_once_and_stops(host):
    def copies() -> list[str]:
        return lines(host, "pgrep -fx 'sleep 9999'")

    host.run("mkdir -p kept; cd kept; cat > compose.yaml; edgek compose up -d --wait", KEPT)
    id = host.run(f"{AS_EDGEK} podman ps --quiet --no-trunc").strip()
    host.run("systemctl stop edgek")
    # These are the steps of a start up to the one in which Podman's service would store it.
    host.run(f"{AS_EDGEK} sh -ec 'podman stop -t 0 {id}; podman init {id}'")
    host.run(f"{AS_EDGEK} podman unshare crun start {id}")
    until(copies, "its start")
    (copy,) = copies()

    host.run("systemctl start edgek")
    host.settle()
    assert copies() == [copy]
    host.run("edgek compose -p kept stop")
    assert copies() == []
    host.run("edgek compose -p kept start")
    until_equal(lambda: len(copies()), 1)
    assert host.run(f"{AS_EDGEK} podman ps --quiet --no-trunc").strip() == id


def test_a_lan_address_comes_without_a_restart_and_ends_with_the_lease(host):
    def answers() -> bool:
        ask = ["curl", "-sm", "1", f"http://{LAN_ADDRESS}:8080/"]
        return (
            cache.sh("ip", "netns", "exec", host.switch, "sh", "-c", '"$@" || :', "-", *ask) != ""
        )

    host.run("edgek host lan eth0; edgek voters set $(hostname) --lease 10s")
    host.run("edgek create -f -", POLICY)
    create(host, "late", container("first", "exec sleep 9999"), container())
    await_restarts(host, "late", 0, 0)
    before = network(host, "late")

    host.run("edgek apply -f -", f"{POLICY}  lan: {{address: {LAN_ADDRESS}/24}}\n")

    until(answers, "the LAN address", PATIENCE_S)
    assert (restarts(host, "late"), light_pods(host)) == ([0, 0], ["late", "late"])
    for index, wanted in enumerate([(1, 0), (1, 1)]):
        host.run(f"kill -KILL {pid(host, 'late', index)}")
        await_restarts(host, "late", *wanted)
        assert network(host, "late", index) == before
        until(answers, "the LAN address", PATIENCE_S)

    with stalled_agent(host):
        until_equal(lambda: pod_remains.remains(host, pod_remains.OF_THE_KERNEL), {}, 60)

    until(answers, "the pod's next run", PATIENCE_S)
    assert light_pods(host) == []
    assert len(host.run(f"{AS_EDGEK} podman pod ps --quiet").split()) == 1


def test_the_slices_are_used_again(host):
    before = pod_remains.slices(host)
    assert before
    for name in (f"job-{number}" for number in range(len(before) + 2)):
        create(host, name, container(line="true"), restartPolicy="Never")
        assert ended(host, name) == 0
        until_equal(lambda: lines(host, f"{pod_remains.MOUNTS} | grep sandboxes"), [])
    assert pod_remains.slices(host) == before


@pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git")
def test_a_host_that_joins_the_last_release_removes_its_light_pods(host, boot):
    create(host, "web")
    create(host, "done", container(line="true"), restartPolicy="Never")
    await_restarts(host, "web", 0)
    assert ended(host, "done") == 0
    other = boot(f"beside-{host.run('hostname').strip()}")
    releases.install(other, release.LAST)

    host.run("edgek join - --discard", other.run("edgek token create"))

    pod_remains.assert_nothing_remains(host)
    create(host, "web", nodeName=host.run("hostname").strip())
    await_restarts(host, "web", 0)
    assert light_pods(host) == []
    host.run("edgek delete pod web")
    other.down()

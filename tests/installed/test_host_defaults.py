"""What a host's own defaults could do to edgek: network managers, and state that is in memory."""

from __future__ import annotations

import json

import pytest

from edgek.host.install.network_managers import FILES
from edgek.network.links.host import host_end
from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

ADDRESS = "192.168.77.5"
# Each has a profile for every Ethernet device but eth0, which is as if eth0 had no link.
MANAGERS = {
    "NetworkManager.service": {
        "/run/NetworkManager/conf.d/netplan.conf": (
            "[device-netplan.ethernets.eth0]\nmatch-device=type:ethernet,type:veth\nmanaged=1\n"
            "[keyfile]\nunmanaged-devices=interface-name:eth0\n[main]\ndns=none\n"
        ),
        "/run/NetworkManager/system-connections/wired.nmconnection": (
            "[connection]\nid=wired\ntype=ethernet\n"
            f"[ipv4]\nmethod=manual\naddress1={ADDRESS}/24\n[ipv6]\nmethod=ignore\n"
        ),
    },
    "systemd-networkd.service": {
        "/run/systemd/network/10-all.network": (
            f"[Match]\nName=!eth0 lo\nType=ether\n[Network]\nAddress={ADDRESS}/24\n"
        ),
    },
}


@pytest.fixture(scope="module")
def host(boot) -> Host:
    return boot("defaults", network_manager=True)


@pytest.fixture(scope="module")
def installed(host: Host) -> Host:
    environments.install(host, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    return host


def start_pod(host: Host, name: str, source: str = "", at: str = "") -> dict:
    container = {"name": "c", "image": "localhost/edgek-hello:1"}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [container]}
    if source:
        container["volumeMounts"] = [{"name": "host", "mountPath": at}]
        spec["volumes"] = [{"name": "host", "hostPath": {"path": source}}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    host.run("edgek apply -f -", json.dumps(pod))
    host.run(f"edgek wait --for=condition=Ready pod/{name} --timeout=2m")
    return host.get(f"pod {name}")


def test_install_refuses_a_state_directory_in_memory(host):
    host.run("""mkdir -p /var/lib/edgek /run/ram/upper /run/ram/work
        mount -t overlay -o lowerdir=/srv,upperdir=/run/ram/upper,workdir=/run/ram/work \
          ram /var/lib/edgek""")
    try:
        with pytest.raises(AssertionError, match="/var/lib/edgek is on an overlay whose changes"):
            environments.install(host)
        assert not host.exists("/var/lib/edgek-install/record.json")
    finally:
        host.run("umount /var/lib/edgek; rmdir /var/lib/edgek")


@pytest.mark.parametrize("unit", MANAGERS)
def test_a_manager_takes_a_pods_veth_until_install_excludes_it(installed, unit):
    host = installed
    for path, text in MANAGERS[unit].items():
        mode = 600 if path.endswith(".nmconnection") else 644
        host.run(f"install -D -m {mode} /dev/stdin {path}", text)
    host.run(f"rm {FILES[unit][0]}; systemctl unmask {unit}; systemctl start {unit}")
    try:
        taken = host_end(start_pod(host, "taken")["metadata"]["uid"])
        until(lambda: ADDRESS in host.run(f"ip address show {taken}"), "it is taken", PATIENCE_S)

        host.run("edgek install")
        host.run("edgek delete pod taken")
        pod = start_pod(host, "spared")
        # The manager has seen that veth once it has configured a newer one, which is not edgek's.
        host.run("ip link add other type veth peer name eknot; ip link set eknot up")
        until(lambda: ADDRESS in host.run("ip address"), "another device is taken", PATIENCE_S)
        assert ADDRESS not in host.run(f"ip address show {host_end(pod['metadata']['uid'])}")
        assert "spared" in host.run(f"curl -fsS -m 20 {pod['status']['podIP']}:8080")
    finally:
        host.attempt(f"systemctl mask --now {unit}; ip link del other; edgek delete pod --all")


def test_containers_share_the_hosts_memory_and_cannot_harm_podmans_locks(installed):
    host = installed
    locks = host.run("ls /dev/shm/libpod_rootless_lock_*").strip()
    before = host.run(f"stat -c '%i %s %a' {locks}")
    for name, source, top in (
        ("camera", "/dev/shm", ""),
        ("driver", "/dev", ""),
        ("planner", "/dev", "/host"),
    ):
        start_pod(host, name, source, top + source)
        clear = f"chmod 0 {top}{locks}; echo > {top}{locks}; rm -f {top}/dev/shm/*; echo cleared"
        assert "cleared" in host.run(f"edgek exec {name} -- sh -c '{clear}'")
        assert host.run(f"stat -c '%i %s %a' {locks}") == before
    host.run("edgek exec camera -- sh -c 'echo frame > /dev/shm/frames'")
    assert host.run("edgek exec planner -- cat /host/dev/shm/frames") == "frame\n"
    host.run("edgek delete pod camera driver planner")


def test_a_volume_in_memory_unsettles_its_host_and_keeps_running(installed):
    host = installed
    owner = "uid=$(id -u edgek),gid=$(id -g edgek),mode=700"
    host.run(f"mkdir -p /var/lib/edgek/volumes; mount -t tmpfs -o {owner} x /var/lib/edgek/volumes")
    service = "{image: 'localhost/edgek-hello:1', stop_grace_period: 0s, volumes: ['db:/db']}"
    project = f"name: shop\nservices: {{db: {service}}}\nvolumes: {{db: {{}}}}\n"
    host.run(
        "mkdir /srv/shop; cd /srv/shop; cat > compose.yaml; edgek compose up -d --wait", project
    )

    def status() -> str:
        return " ".join(host.attempt("edgek status").stdout.split())

    until(lambda: "is on a tmpfs" in status(), status, PATIENCE_S)
    assert all(words in status() for words in ("Unsettled", "gone after a boot", "mount a disk"))
    assert "is on a tmpfs" in host.attempt("edgek doctor").stdout
    assert "is on a tmpfs" in host.run("edgek install")
    host.run("edgek compose -p shop exec -T db true")


def test_uninstall_removes_the_managers_files(installed):
    installed.run("edgek uninstall")
    assert not [path for path, _ in FILES.values() if installed.exists(str(path))]

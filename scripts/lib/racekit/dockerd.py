"""The Docker daemon under Swarm and Nomad. It has crun and no userland proxy, in their favour."""

from __future__ import annotations

from racekit import images
from racekit.box import Box
from racekit.client import Api
from racekit.commands import until_accepted

SETTINGS = {
    "hosts": ["unix:///var/docker.sock", "unix:///run/docker.sock"],
    "exec-opts": ["native.cgroupdriver=cgroupfs"],
    "userland-proxy": False,
    "dns": ["127.0.0.1"],
    "oom-score-adjust": 0,
    "storage-driver": "overlay2",
    "default-runtime": "crun",
    "runtimes": {"crun": {"path": "/usr/bin/crun"}},
}
ARP_RETRY_MS = "/proc/sys/net/ipv4/neigh/docker0/retrans_time_ms"


def api(host: Box) -> Api:
    return Api(host.var / "docker.sock")


def start(host: Box) -> None:
    host.write("daemon.json", SETTINGS)
    host.start_daemon("dockerd --config-file /var/daemon.json")
    # A client that connects before a container's link is up must not wait a second for ARP.
    host.in_background(f"until [ -e {ARP_RETRY_MS} ]; do sleep 0.2; done; echo 20 >{ARP_RETRY_MS}")
    until_accepted(lambda: api(host).get("/_ping"), "dockerd", 0.05)


def load_image(host: Box) -> str:
    """Return the image's id."""
    docker = api(host)
    docker.send("POST", "/images/load", images.server_archive(), "application/x-tar")
    return docker.get(f"/images/{images.IMAGE}/json")["Id"]

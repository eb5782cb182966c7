"""Nomad with Docker. Each host's agent is server and client.

By default Nomad asks the clouds' metadata addresses, Consul and its maker's update service. So it
must start only in a box, and only with `SETTINGS`.

These differ from its defaults, in its favour: no log collection, no delay before a restart, more
finished allocations before a collection, and on a lone host a rescheduling after 5 seconds.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, as_completed
from string import Template
from typing import Any
from urllib.parse import quote

from racekit import dockerd
from racekit.box import Box
from racekit.client import Address, Api
from racekit.commands import PATIENCE_S, RaceError, until_accepted
from racekit.engine import Peer
from racekit.images import COPY_PAGE, IMAGE, PAGE, PAUSE, PORT
from tests.support.polling import until

SECOND = 10**9
SETTINGS = Template("""
data_dir = "/var/lib/nomad"
bind_addr = "$address"
disable_update_check = true
disable_anonymous_signature = true
consul {
  address = "127.0.0.1:1"
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
vault { enabled = false }
server {
  enabled = true
  bootstrap_expect = $hosts
  $join
}
client {
  enabled = true
  servers = $servers
  network_interface = "eth0"
  cpu_total_compute = 4000
  gc_max_allocs = 200
  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist" = "docker"
  }
  host_volume "data" { path = "/var/volume" }
}
plugin "docker" {
  config {
    endpoint = "unix:///run/docker.sock"
    disable_log_collection = true
    infra_image = "$pause"
    allow_runtimes = ["runc", "crun"]
    gc { image = false }
  }
}
""")
JOIN = Template("""server_join {
    retry_join = $servers
    retry_interval = "1s"
  }""")
# After a boot, a task can fail because it asks the server too early. The default delay is 30 s.
RESCHEDULE = {"Delay": 5 * SECOND, "DelayFunction": "constant", "Unlimited": True}


def task(name: str, config: dict[str, Any], **fields: object) -> dict[str, Any]:
    return {
        "Name": name,
        "Driver": "docker",
        "Config": {"image": IMAGE, **config},
        "Resources": {"CPU": 10, "MemoryMB": 32},
        "LogConfig": {"Disabled": True},
        **fields,
    }


class Nomad(Peer):
    """It has no stable address, so a lone container has a static port."""

    parts = ("deb", "nomad")

    def install(self) -> None:
        self.api = Api((self.first.address, 4646), self.netns)
        self._groups: dict[str, Any] = {}
        for host in self.boxes:
            (host.var / "volume").mkdir()
            self.start(host)
            dockerd.load_image(host)
        until_accepted(self._ready_nodes, "Nomad", 0.3)
        until(lambda: self._ready_nodes() == len(self.boxes), "the nodes are ready", PATIENCE_S)

    def _ready_nodes(self) -> int:
        nodes = (node for node in self.api.get("/v1/nodes") if node["Status"] == "ready")
        return sum(node["Drivers"]["docker"]["Healthy"] for node in nodes)

    def start(self, host: Box) -> None:
        servers = json.dumps([each.address for each in self.boxes])
        join = JOIN.substitute(servers=servers) if len(self.boxes) > 1 else ""
        settings = SETTINGS.substitute(
            address=host.address, hosts=len(self.boxes), join=join, servers=servers, pause=PAUSE
        )
        host.write("nomad.hcl", settings)
        dockerd.start(host)
        host.start_daemon("nomad agent -config /var/nomad.hcl")

    def title(self) -> str:
        return f"Nomad {self.api.get('/v1/nodes')[0]['Version'].rpartition('.')[0]}"

    def submit(self, name: str, replicas: int | None = None) -> Address:
        address = self._define(name, replicas)
        self._register(name)
        return address

    def submit_typical(self, name: str) -> Address:
        address = self._define(name, None)
        group, data = self._groups[name], f"/data/{name}"  # All services share one host volume.
        (self.first.var / "volume" / name).mkdir()
        mounts = [{"Volume": "data", "Destination": "/data"}]
        step = COPY_PAGE.replace("/config", "/local").replace("/data", data)
        first = task(
            "copy",
            {"entrypoint": ["/bin/sh", "-c", step]},
            Lifecycle={"Hook": "prestart"},
            Templates=[{"EmbeddedTmpl": PAGE, "DestPath": "local/index.html"}],
            VolumeMounts=mounts,
        )
        group["Tasks"][0] |= {"Env": {"TAG": name, "ROOT": data}, "VolumeMounts": mounts}
        group["Tasks"].append(first)
        group["Volumes"] = {"data": {"Name": "data", "Type": "host", "Source": "data"}}
        probe = {"Type": "http", "Path": "/", "Interval": SECOND, "Timeout": SECOND}
        group["Services"][0]["Checks"] = [probe]
        self._register(name)
        return address

    def _define(self, name: str, replicas: int | None) -> Address:
        port = 0 if replicas else next(self.ports)
        ports = [{"Label": "http", "To": PORT, "Value": port}]
        self._groups[name] = group = {
            "Name": "group",
            "Count": replicas or 1,
            "Networks": [{"DynamicPorts" if replicas else "ReservedPorts": ports}],
            "Services": [{"Name": name, "Provider": "nomad", "PortLabel": "http"}],
            "RestartPolicy": {"Delay": 0},
            "Tasks": [task("web", {"ports": ["http"]}, Env={"TAG": name})],
        }
        if len(self.boxes) > 1:
            group["Spreads"] = [{"Attribute": "${node.unique.id}", "Weight": 100}]
        else:
            group["ReschedulePolicy"] = RESCHEDULE
        return self.first.address, port

    def _register(self, name: str) -> None:
        job = {"ID": name, "Type": "service", "TaskGroups": [self._groups[name]]}
        self.api.post("/v1/jobs", {"Job": job})

    def is_ready(self, name: str) -> bool:
        return any(
            check["Status"] == "success"
            for service in self.api.get(f"/v1/service/{name}")
            for check in self.api.get(f"/v1/allocation/{service['AllocID']}/checks").values()
        )

    def scale(self, name: str, replicas: int) -> None:
        self._groups[name]["Count"] = replicas
        self._register(name)

    def update(self, name: str, tag: str) -> None:
        self._groups[name]["Tasks"][0]["Env"] = {"TAG": tag}
        self._register(name)

    def _follow(self, path: str) -> Iterator[Any]:
        """Yield the answers of blocking queries."""
        index = "0"
        while True:
            document, headers = self.api.send("GET", f"{path}?index={index}&wait=2s")
            index = headers["X-Nomad-Index"]
            yield document

    def addresses(self, name: str) -> Iterator[list[Address]]:
        for services in self._follow(f"/v1/service/{name}"):
            yield [(service["Address"], service["Port"]) for service in services]

    def jobs(self, count: int, at_once: int) -> Iterator[None]:
        """Nomad cannot limit a job's parallelism, so each of some clients dispatches in turn."""
        group = {"Name": "group", "Tasks": [task("job", {"entrypoint": ["/bin/true"]})]}
        job = {"ID": "jobs", "Type": "batch", "ParameterizedJob": {"Payload": "optional"}}
        self.api.post("/v1/jobs", {"Job": {**job, "TaskGroups": [group]}})
        clients = ThreadPoolExecutor(at_once)
        try:
            dispatched = [clients.submit(self._dispatch) for _ in range(count)]
            for finished in as_completed(dispatched):
                yield finished.result()
        finally:
            clients.shutdown(cancel_futures=True)

    def _dispatch(self) -> None:
        name = self.api.post("/v1/job/jobs/dispatch", {})["DispatchedJobID"]
        deadline = time.monotonic() + PATIENCE_S
        for allocations in self._follow(f"/v1/job/{quote(name, safe='')}/allocations"):
            states = {allocation["ClientStatus"] for allocation in allocations}
            if "complete" in states:
                return
            if "failed" in states or time.monotonic() > deadline:
                raise RaceError(f"the job {name} did not succeed: {states}")

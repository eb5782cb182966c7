"""Docker Swarm without its routing mesh, which needs IPVS. Ports are published in host mode.

These differ from its defaults, in its favour: no delay before a restart, and the image by its id,
so that no registry is asked.
"""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

from racekit import dockerd
from racekit.box import Box
from racekit.client import Address
from racekit.commands import PATIENCE_S, RaceError, until_accepted
from racekit.engine import Peer
from racekit.images import COPY_PAGE, PAGE, PORT
from tests.support.polling import until

SECOND = 10**9
# These are the defaults of `docker service create`.
UPDATE = {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5 * SECOND, "Order": "stop-first"}
LOOKUP_S = 0.5


def filters(wanted: dict[str, list[str]]) -> str:
    return f"filters={quote(json.dumps(wanted))}"


class Swarm(Peer):
    parts = ("deb",)

    def install(self) -> None:
        self.api = dockerd.api(self.first)
        self._specs: dict[str, Any] = {}
        for host in self.boxes:
            self.start(host)
            self._image = dockerd.load_image(host)
            own = {"ListenAddr": f"{host.address}:2377", "AdvertiseAddr": host.address}
            if host is self.first:
                self.api.post("/swarm/init", own)
                until_accepted(lambda: self.api.send("DELETE", "/networks/ingress"), "no mesh", 0.3)
            else:
                token = self.api.get("/swarm")["JoinTokens"]["Manager"]
                leader = {"RemoteAddrs": [f"{self.first.address}:2377"], "JoinToken": token}
                dockerd.api(host).post("/swarm/join", own | leader)
        until(lambda: self._ready_nodes() == len(self.boxes), "the nodes are ready", PATIENCE_S)

    def _ready_nodes(self) -> int:
        return sum(node["Status"]["State"] == "ready" for node in self.api.get("/nodes"))

    def start(self, host: Box) -> None:
        dockerd.start(host)

    def title(self) -> str:
        return f"Swarm {self.api.get('/version')['Version'].rpartition('.')[0]}"

    def submit(self, name: str, replicas: int | None = None) -> Address:
        return self._create(name, replicas, {"Env": [f"TAG={name}"]})

    def submit_typical(self, name: str) -> Address:
        """Swarm has no init containers, so the container's command does the first step."""
        page = {"Name": name, "Data": base64.b64encode(PAGE.encode()).decode()}
        config = self.api.post("/configs/create", page)["ID"]
        file = {"Name": "/config/index.html", "UID": "0", "GID": "0", "Mode": 0o444}
        probe = ["CMD", "wget", "-qO/dev/null", f"http://127.0.0.1:{PORT}/"]
        container = {
            "Command": ["/bin/sh", "-ec", f"{COPY_PAGE}; exec /entrypoint"],
            "Env": [f"TAG={name}", "ROOT=/data"],
            "Configs": [{"ConfigID": config, "ConfigName": name, "File": file}],
            "Mounts": [{"Type": "volume", "Source": name, "Target": "/data"}],
            "Healthcheck": {"Test": probe, "Interval": SECOND},
        }
        return self._create(name, None, container)

    def _create(self, name: str, replicas: int | None, container: dict[str, Any]) -> Address:
        port = 0 if replicas else next(self.ports)
        published = {"TargetPort": PORT, "PublishedPort": port, "PublishMode": "host"}
        self._specs[name] = {
            "Name": name,
            "Mode": {"Replicated": {"Replicas": replicas or 1}},
            "TaskTemplate": {
                "ContainerSpec": {"Image": self._image, **container},
                "RestartPolicy": {"Condition": "any", "Delay": 0},
            },
            "UpdateConfig": UPDATE,
            "EndpointSpec": {"Ports": [published]},
        }
        self.api.post("/services/create", self._specs[name])
        return self.first.address, port

    def is_ready(self, name: str) -> bool:
        return bool(self._running_tasks(name))  # A task is "starting" until it is healthy.

    def scale(self, name: str, replicas: int) -> None:
        self._specs[name]["Mode"]["Replicated"]["Replicas"] = replicas
        self._replace(name)

    def update(self, name: str, tag: str) -> None:
        self._specs[name]["TaskTemplate"]["ContainerSpec"]["Env"] = [f"TAG={tag}"]
        self._replace(name)

    def _replace(self, name: str) -> None:
        version = self.api.get(f"/services/{name}")["Version"]["Index"]
        self.api.post(f"/services/{name}/update?version={version}", self._specs[name])

    def _running_tasks(self, name: str) -> list[Any]:
        tasks = self.api.get(f"/tasks?{filters({'service': [name], 'desired-state': ['running']})}")
        return [task for task in tasks if task["Status"]["State"] == "running"]

    def addresses(self, name: str) -> Iterator[list[Address]]:
        while True:
            yield [
                (self.first.address, port["PublishedPort"])
                for task in self._running_tasks(name)
                for port in task["Status"]["PortStatus"].get("Ports", [])[:1]
            ]
            time.sleep(LOOKUP_S)

    def jobs(self, count: int, at_once: int) -> Iterator[None]:
        began = int(time.time())
        mode = {"ReplicatedJob": {"MaxConcurrent": at_once, "TotalCompletions": count}}
        task = {
            "ContainerSpec": {"Image": self._image, "Command": ["/bin/true"]},
            "RestartPolicy": {"Condition": "none"},
        }
        self.api.post("/services/create", {"Name": "jobs", "Mode": mode, "TaskTemplate": task})
        exits = filters({"event": ["die"], "label": ["com.docker.swarm.service.name=jobs"]})
        for event in self.api.stream(f"/events?since={began}&{exits}"):
            if event["Actor"]["Attributes"]["exitCode"] != "0":
                raise RaceError(f"a job failed: {event}")
            yield

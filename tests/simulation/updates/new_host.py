"""Runs the real `edgek node add --replace` on a simulated member. It stands in for SSH, the grants
and the membership's routes, which the simulated agents lack."""

from __future__ import annotations

import shutil
from types import SimpleNamespace

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.client.routes import cluster
from edgek.host.install import project_home
from edgek.procedures.homes import home
from edgek.procedures.hosts import node_add
from edgek.procedures.replace import new_host
from tests.simulation.cluster.world import node_id
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.tasks import Patched
from tests.simulation.updates.failovers import FailoverWorld


class NewHost:
    """It is to replace the project's host, under that one's name or its own."""

    def __init__(self, world: FailoverWorld, *, takes_name: bool) -> None:
        self.world, self.old = world, world.home
        self.machine = world.machine()
        self.name = self.old.name if takes_name else self.machine.name
        self._has_joined = False

    def folder(self, claim: str) -> str:
        return self.machine.drive.real(f"{drive.FOLDERS}/{claim}")

    def take_folders(self, *claims: str) -> None:
        """These were on a disk that has survived, and that edgek has used."""
        for claim in claims:
            shutil.move(self.old.drive.real(f"{drive.FOLDERS}/{claim}"), self.folder(claim))

    def add(self) -> terminal.Result:
        get, post = cluster.get, cluster.post
        host = SimpleNamespace(name="new", ask=self._init)
        stand_ins = [
            (new_host, "Host", lambda *_: host),
            (new_host, "ClusterQueries", lambda *_: None),
            (node_add, "install_if_needed", lambda _, __, found, ___: found),
            (node_add, "check_ports", lambda _: None),
            (node_add, "join", self._join),
            (node_add, "wait_until_ready", self._await_node),
            (home, "ask", self._as_root),
            (cluster, "get", lambda client, path: self._get(path) or get(client, path)),
            (cluster, "post", lambda c, path, body: self._post(path) or post(c, path, body)),
        ]
        words = f"edgek node add pi@new --name {self.name} --replace {self.old.name} --yes"
        with Patched(stand_ins):
            return terminal.run(self.world.spare.agent, words)

    def _init(self, _verb: str) -> dict:
        return {"node": self.name, "nodeID": self._has_joined and self.machine.key}

    def _get(self, path: str) -> dict | None:
        if path == "voters":
            return {"voters": []}
        if path != "membership":
            return None
        snapshot = self.world.spare.agent.snapshot
        members = [
            {
                "name": name,
                "nodeID": self.world.machines[name].key,
                "witness": False,
                "state": "dead" if name in snapshot.presence.away else "alive",
            }
            for name in (member.key.name for member in snapshot.list(Member))
        ]
        return {"members": members}

    def _post(self, path: str) -> dict | None:
        if path != f"removals/{self.old.name}":
            return None
        self.world.remove(self.old, self.world.spare.agent)
        return {"node": self.old.name}

    def _join(self, *_: object) -> None:
        self._has_joined = True
        spare, new = self.world.spare, self.machine
        new.name, new.seeds = self.name, (spare.place,)
        spare.agent.admit(new.name, node_id(new.key))
        self.world.machines[new.name] = new
        self.world.start(new)

    def _await_node(self, *_: object) -> None:
        snapshot = self.world.spare.agent.snapshot
        self.world.await_(lambda: bool(snapshot.get(Node, "", self.name)), "it does not join")

    def _as_root(
        self, _target: home.HomeHost, step: str, request: project_home.HomeRequest
    ) -> dict:
        real = self.machine.drive.real
        if step == "examine":
            return {path: self._examine(real(path)) for path in request.data}
        if step == "set-aside":
            return project_home.set_aside(list(map(real, request.data)))
        found = {"path": request.path, "freeBytes": drive.FREE_BYTES, "givesGrants": False}
        found |= {"firstMissing": "", "owner": "pi", "absent": [], "folderGrants": []}
        return found | {"files": {}, "keptAside": {}}

    def _examine(self, path: str) -> dict:
        size_bytes = len(drive.read(path)) * drive.WRITE_BYTES
        found = project_home.examine([path])[path]
        return found | {"foundBytes": size_bytes or None, "isKnownDisk": bool(size_bytes)}

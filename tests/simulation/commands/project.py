"""A Compose project on simulated hosts, as a test looks at it: its objects, and its bytes.

A volume's content is a set of numbered writes (`storage/drive.py`).
"""

from __future__ import annotations

import re
from pathlib import Path

from attrs import frozen

from edgek.api.codec import unstructure
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.cache import claims
from edgek.controllers.runtime.writes import with_annotations
from edgek.projects.updates.points.damage import DAMAGED
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.pods import Container
from tests.simulation.commands.world import CommandWorld
from tests.simulation.storage import drive

_GENERATION = re.compile(r"/\d+/data$")  # Each pass gives a replica another.
_KEPT_METADATA = ("uid", "labels", "annotations", "finalizers", "deletionTimestamp")


@frozen
class State:
    objects: dict[ObjectKey, dict]
    containers: dict[Container, str]  # with their hosts
    places: dict[str, set[int]]
    own_files: dict[str, bytes]


class Project:
    def __init__(self, world: CommandWorld, name: str) -> None:
        self.world, self.name = world, name
        self.path = f"{drive.FOLDERS}/{name}"
        self.compose = f"edgek compose -f {self.path}/compose.yaml"

    # --- objects ---------------------------------------------------------------------------------

    @property
    def _snapshot(self):
        return self.world.agents[0].snapshot

    def objects(self) -> list[Object]:
        """Return those of its namespace, and the others that belong to it."""
        outside = (ObjectKey("Namespace", "", self.name), project_record.key_of(self.name))

        def is_own(obj: Object) -> bool:
            key = (isinstance(obj, PersistentVolume) and obj.claim_key()) or obj.key
            return key.namespace == self.name or key in outside

        docs = (obj for obj in self._snapshot.all() if obj.KIND != "Event")
        return list(filter(is_own, docs))

    def names(self, kind: str) -> list[str]:
        return sorted(obj.key.name for obj in self.objects() if kind == obj.KIND)

    def claim(self, name: str) -> PersistentVolumeClaim:
        return self._snapshot.get(PersistentVolumeClaim, self.name, name)

    def volume(self, claim: str) -> PersistentVolume:
        (volume,) = claims.volumes_of(self.claim(claim), self._snapshot)
        return volume

    # --- containers ------------------------------------------------------------------------------

    def containers(self) -> dict[Container, str]:
        hosts = self.world.machines.values()
        boxes = ((box, host.name) for host in hosts for box in host.containers.values())
        return {box: host for box, host in boxes if box.key.namespace == self.name}

    def running(self) -> list[str]:
        """Return "IMAGE on HOST" for each container that is ready."""
        ready = ((box.pod, host) for box, host in self.containers().items() if box.ready)
        return sorted(f"{pod.spec.containers[0].image} on {host}" for pod, host in ready)

    def write(self) -> set[int]:
        """Let each container write to each of its volumes, and return those writes."""
        first = len(self.world.data.writes)
        for box, host in self.containers().items():
            self.world.data.write(self.world.machines[host], box)
        made = set(range(first, len(self.world.data.writes)))
        assert made, f"nothing of {self.name} writes"
        return made

    # --- bytes -----------------------------------------------------------------------------------

    def folder(self, host: str, path: str = "") -> Path:
        return Path(self.world.machine_called(host).drive.real(path or self.path))

    def directory(self, claim: str) -> Path:
        volume = self.volume(claim)
        return self.folder(volume.node(), volume.path())

    def data(self, *names: str) -> set[int]:
        """Return what these claims have now, or else all claims."""
        names = names or self.names(PersistentVolumeClaim.KIND)
        return {number for name in names for number in drive.read(self.directory(name))}

    def places(self) -> dict[str, set[int]]:
        """Return each volume, folder, copy and backup that has any of its writes, by its path."""
        own, top = self.world.data.by_project[self.name], self.world.directory
        found = {}
        for path, writes in sorted(drive.contents(top)):
            if writes & own:
                assert writes <= own, f"{path} mixes the data of {self.name} with another project's"
                place = _GENERATION.sub("", path.removeprefix(f"{top}/"))
                found[place] = found.get(place, set()) | writes
        return found

    def kept_in(self, part: str) -> set[int]:
        """Return its writes in the places that have this in their path, such as "/trash/"."""
        return {n for place, writes in self.places().items() if part in place for n in writes}

    # --- all of it -------------------------------------------------------------------------------

    def state(self) -> State:
        objects = {obj.key: _without_status(obj) for obj in self.objects()}
        own_files = {
            f"{host.name}:{file.name}": file.read_bytes()
            for host in self.world.machines.values()
            for file in self._files_on(host)
        }
        drafts = {f"repository/{id_}" for id_ in self.world.repository.drafts()}
        places = {place: writes for place, writes in self.places().items() if place not in drafts}
        return State(objects, self.containers(), places, own_files)

    def _files_on(self, host: Machine) -> list[Path]:
        """`places` has the writes of a service that mounts the whole folder."""
        found = Path(host.drive.real(self.path)).glob("*")
        return [each for each in found if each.is_file() and each.name != drive.CONTENT]

    def expect_as(self, before: State, when: str) -> None:
        """Its containers go on writing, so each place may have gained writes."""
        now, about = self.state(), f"{when}, {self.name} has"
        keys = sorted(before.objects.keys() | now.objects.keys())
        pairs = {key: (before.objects.get(key), now.objects.get(key)) for key in keys}
        changed = {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}
        assert not changed, f"{about} other objects: {changed}"
        assert now.containers == before.containers, f"{about} other containers"
        lacking = [p for p, had in before.places.items() if not had <= now.places.get(p, set())]
        assert not lacking, f"{about} lost data in {lacking}"
        assert now.own_files == before.own_files, f"{about} other files in its folder"


def _without_status(obj: Object) -> dict:
    """What a check has found in a restore point counts as its status, as it is a replica's."""
    findings = [key for key in obj.metadata.annotations if key.startswith(DAMAGED)]
    doc = unstructure(with_annotations(obj, dict.fromkeys(findings)))
    metadata = {key: doc["metadata"].get(key) for key in _KEPT_METADATA}
    return {**doc, "metadata": metadata, "status": None}

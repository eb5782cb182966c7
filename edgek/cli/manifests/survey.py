"""Asks the agent what the translation of a Compose project needs to know."""

from __future__ import annotations

import posixpath
import shlex
import sys
from collections.abc import Iterator, Mapping
from functools import cache
from itertools import product
from pathlib import Path
from urllib.parse import urlencode

from edgek.api import levels
from edgek.api.grant import KEEPS
from edgek.api.kinds.persistentvolume import NODE, ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.api.kinds.pod import UNKEPT, VOLUMES_KEPT
from edgek.cli.client import kinds
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure, printable
from edgek.compose.host import IMAGE_VOLUME, SOURCE, Held, Host
from edgek.document import Doc
from edgek.mounts import folders

FOLDER_LEVEL = levels.ANNOTATIONS["PersistentVolumeClaim"][FOLDER]


def host(client: Client, node: str, project: str, *, pulls: bool) -> Host:
    """`node` is the one whose files this command sees, or "". Raises Failure."""

    def every(kind: str, name: str = "") -> dict[str, Doc]:
        query = f"?fieldSelector=metadata.name%3D{name}" * bool(name)
        try:
            items = client.get(kinds.find(kind).path(project) + query)["items"]
        except Failure as failure:
            if failure.reason not in ("Forbidden", "NotFound"):
                raise
            return {}
        return {doc["metadata"]["name"]: doc for doc in items}

    every_claim = every("PersistentVolumeClaim").values()
    claims = [claim for claim in every_claim if {SOURCE, FOLDER} <= _marks(claim).keys()]
    volumes = every("PersistentVolume") if claims else {}
    found = Host(folders={_marks(claim)[SOURCE]: _held(claim, volumes) for claim in claims})
    for mark in filter(None, (_marks(claim).get(IMAGE_VOLUME) for claim in every_claim)):
        service, _, path = mark.partition(":")
        found.image_claims.setdefault(service, []).append(path)
    found.claims = {claim["metadata"]["name"] for claim in every_claim}
    pods = every("Pod").values()
    found.runs, found.unkept = bool(pods), {each for pod in pods for each in _unkept(pod)}
    found.volumes_of = cache(lambda image, may: _volumes(client, image, pull=may and pulls))
    grants = every("Node").get(node, {}).get("status", {}).get("grants", ()) if node else ()
    found.granted = tuple(
        g["name"] for g in grants if g["type"] == folders.FOLDER and KEEPS in g.get("options", ())
    )
    found.has_folder_claims = bool(found.granted) and all(
        name == node or levels.advertised(_marks(member)) >= FOLDER_LEVEL
        for name, member in every("Member").items()
    )
    # An editor cannot list the Members. An older agent does not answer this.
    found.as_docker = client.get("/apis/edgek.dev/v1/status").get("featureLevel", 0) >= 4
    return found


def _marks(doc: Doc) -> dict[str, str]:
    return doc["metadata"].get("annotations") or {}


def _unkept(pod: Doc) -> Iterator[tuple[str, str, str]]:
    conditions = pod.get("status", {}).get("conditions", ())
    said = "".join(c.get("message", "") for c in conditions if c["type"] == VOLUMES_KEPT)
    for container, paths in product(pod["spec"]["containers"], UNKEPT.findall(said)):
        yield from ((container["name"], container["image"], path) for path in paths.split(", "))


def _volumes(client: Client, image: str, *, pull: bool) -> list[str] | None:
    """Return None if the image cannot be had. Its pod will then say why."""
    path = f"/apis/edgek.dev/v1/images?{urlencode({'volumes': image})}"
    try:
        answer = client.get(path)  # An older agent lists its images instead.
        if pull and answer.get("volumes", ()) is None:
            sys.stderr.write(printable(f"Pulling {image}\n"))
            answer = client.upload(path, iter(())).json()
    except Failure:
        return None
    return answer.get("volumes")


def _held(claim: Doc, volumes: Mapping[str, Doc]) -> Held:
    marks = {k: v for k, v in _marks(claim).items() if k in (FOLDER, FOLDER_NODE, ONLY, SOURCE)}
    folder = posixpath.normpath(posixpath.join(marks[FOLDER], marks.get(ONLY, "")))
    node, path = marks.get(FOLDER_NODE, ""), folder
    if volume := volumes.get(claim["spec"].get("volumeName")):
        source = volume["spec"].get("hostPath") or volume["spec"].get("local") or {}
        node = _marks(volume).get(NODE, "")
        path = posixpath.normpath(posixpath.join(source.get("path", ""), marks.get(ONLY, "")))
    bound = volume["metadata"]["name"] if volume else ""
    return Held(claim["metadata"]["name"], marks, folder, node, path, bound)


def with_grants(lacks: list[Doc], hosts: Mapping[str, Host]) -> list[Doc]:
    """Put the grants that the projects lack in place of those of their single mounts."""
    for project, found in hosts.items():
        lacks = [lack for lack in lacks if not any(_is_for(lack, Path(f)) for f in found.closed)]
        for top in map(Path, found.lacking):
            entry = {
                "what": f"a grant for the folder {top}, so that its data can be used and protected",
                "command": folders.command(top, keep_owners=True),
                "note": folders.APPLY_AGAIN,
                "objects": [["Namespace", "", project]],
                "blocks": False,
            }
            lacks = [*(lack for lack in lacks if not _is_for(lack, top)), entry]
    return lacks


def _is_for(lack: Doc, top: Path) -> bool:
    _, found, rest = lack["command"].partition(f" host {folders.FOLDER} ")
    return bool(found) and any(Path(word).is_relative_to(top) for word in shlex.split(rest))

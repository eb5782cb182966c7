"""Finds this host's named volumes for `edgek uninstall`, and asks where to write them."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.host.install.plain_volumes import Export
from edgek.procedures.hosts import local_files
from edgek.procedures.install_errors import as_failure

DEFAULT_TARGET = "/srv/edgek-volumes"


def choose(target: Path | None, console: Console) -> Export | None:
    """Return what to write out, if anything. Without a `target`, ask. Raises Failure."""
    try:
        volumes = _local_volumes()
    except Failure as failure:
        problem = f"The volumes cannot be listed or written out: {failure.message}."
        if target is not None:
            hint = "To start this host's agent, run: sudo edgek install"
            raise Failure(f"{problem} Nothing was removed.", hint) from None
        console.note(problem)
        return None
    if not volumes:
        if target is not None:
            console.say("This host has no named volumes to write out.")
        return None
    if target is None:
        console.say(f"This host has the named volumes {', '.join(sorted(volumes))}.")
        if not console.confirm("Write them out as plain folders, with their owners?", default=True):
            return None
        target = Path(console.prompt("Into which new folder?", default=DEFAULT_TARGET))
    with as_failure():
        return Export(local_files.real_path(target.expanduser()), volumes)


def _local_volumes() -> dict[str, Path]:
    """Return the volumes' directories by PROJECT_VOLUME, which is Docker's name for them.

    One that its claim no longer uses has its own name added."""
    from edgek.api.kinds import persistentvolume as pv

    with closing(Client()) as client:
        if client.remote:
            raise Failure("this command is connected to another host")
        node = cluster.get(client, "cluster")["node"]
        volumes = client.get(kinds.find("PersistentVolume").path())["items"]
        claims = client.get(kinds.find("PersistentVolumeClaim").path())["items"]
    used = {claim["spec"].get("volumeName") for claim in claims}
    found = {}
    for volume in volumes:
        own_name = volume["metadata"]["name"]
        marks = volume["metadata"].get("annotations", {})
        if marks.get(pv.NODE) == node and {pv.PROVISIONED_BY, pv.EPOCH, pv.CREATED} <= marks.keys():
            claim = volume["spec"].get("claimRef")
            words = [claim["namespace"], claim["name"]] if claim else []
            if not claim or own_name not in used:
                words.append(own_name)
            found["_".join(words).replace("/", "_")] = Path(volume["spec"]["hostPath"]["path"])
    return found

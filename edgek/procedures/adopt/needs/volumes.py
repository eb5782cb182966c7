"""Matches Docker's volumes with a project's claims, and copies them."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import cache
from pathlib import Path

from edgek.api.document import Doc, annotations_of
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import file_sessions
from edgek.client.routes.volumes import FilesAddress, url
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.project.plan import ProjectPlan, Volume
from edgek.procedures.docker import docker
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.draft import dns_name
from edgek.storage import archive
from edgek.storage.archive import Copied

ID_MAX = 65535
SETTLED_S = 60.0  # A first copy leaves out the files that have changed within this time.


def find(plan: ProjectPlan, docs: Sequence[Doc]) -> None:
    """Match each of Docker's volumes with the claim that is mounted at the same path."""
    names = (mount.name for mount in plan.mounts)
    volumes = {volume["Name"]: volume for volume in docker.inspect("volume", names)}
    in_place = {d["metadata"]["name"] for d in docs if FOLDER in annotations_of(d)}
    mounted: dict[str, dict[str, Doc]] = {}
    for container, pod in cluster.containers_of(docs):
        sources = {v["name"]: v for v in pod.get("volumes", ())}
        mounts = container.get("volumeMounts")
        mounted[container["name"]] = {
            os.path.normpath(mount["mountPath"]): sources[mount["name"]] for mount in mounts or ()
        }
    for service, target, name in plan.mounts:
        here = mounted[dns_name(service)]
        volume = volumes[name]
        place = here.get(target, {})
        path = volume["Mountpoint"]
        where = f"{service}'s {target}"
        claim = place.get("persistentVolumeClaim", {}).get("claimName")
        if volume["Driver"] != "local" or "device" in (volume["Options"] or ()):
            if claim in in_place or place.keys() & {"nfs", "hostPath"}:
                continue
            hint = "mount its storage on the host, and name that path in the file"
            raise Failure(f"the volume {name} is not a directory of Docker's", hint)
        if claim and claim not in in_place:
            with plan.checking():
                _refuse_high_owners(path)
            new = Volume(name, path, service, target, size(path, None) or 0)
            if plan.volumes.setdefault(claim, new).name != name:
                raise Failure(f"two of Docker's volumes would become the claim {claim}")
        elif not os.listdir(path):
            continue
        elif not place and any(Path(target).is_relative_to(top) for top in here):
            hint = f"to keep them, add `- {target}` to the service's `volumes`"
            raise Failure(f"the files in {where} are in an anonymous volume of Docker's", hint)
        else:
            plan.doubts.append(f"The files in {where} stay in Docker's volume {name[:40]}.")


@cache
def size(path: str, timeout_s: float | None) -> int | None:
    """Return the bytes that a path takes on disk, or None if they cannot be measured in time."""
    argv = ["du", "--summarize", "--one-file-system", "--block-size=1", "--", path]
    with suppress(subprocess.TimeoutExpired, IndexError):
        return int(subprocess.run(argv, capture_output=True, timeout=timeout_s).stdout.split()[0])
    return None


def _refuse_high_owners(path: str) -> None:
    """Raise Failure if a file of a volume has an owner or a group that pods do not have."""
    tests = ["(", "-uid", f"+{ID_MAX}", "-o", "-gid", f"+{ID_MAX}", ")"]
    argv = ["find", path, *tests, "-print", "-quit"]
    if file := subprocess.run(argv, capture_output=True, text=True, errors="replace").stdout:
        hint = f"give the files in {path} owners and groups up to {ID_MAX}"
        raise Failure(f"pods do not have the owner of {file.strip()}", hint)


def copy_first(volume: Volume, claim: FilesAddress, console: Console) -> Copied | None:
    """Copy the settled files of a volume that is in use into a claim. Return which they are, or
    None if one has shrunk meanwhile, which leaves the claim as it was."""
    copied = Copied()
    settled_at = time.time() - SETTLED_S
    subprocess.run(["sync", "--file-system", volume.path], check=False)
    try:
        chunks = archive.pack_live(volume.path, copied, settled_at)
        _import(claim, chunks, volume.size_bytes, console, replace="true")
    except archive.Refused:
        return None
    return copied


def copy(volume: Volume, claim: FilesAddress, copied: Copied | None, console: Console) -> None:
    """Make the contents of a claim those of a volume that is no longer in use.

    Without a first copy, what an earlier attempt has left in the claim goes to the trash."""
    try:
        if copied is not None:
            with suppress(Failure):  # The whole copy replaces whatever the claim has then.
                changes = archive.pack(volume.path, copied)
                _import(claim, changes, volume.size_bytes, console, update="true")
                return
        _import(claim, archive.pack(volume.path), volume.size_bytes, console, replace="true")
    except archive.Refused as refused:
        raise Failure(str(refused)) from None


def _import(
    claim: FilesAddress, chunks: Iterator[bytes], size_bytes: int, console: Console, **how: str
) -> None:
    """Send a tar archive to a claim on this node, with a progress bar."""
    path = url("import", claim, node=local_node(), archiveBytes=size_bytes, **how)
    with closing(Client()) as client, console.bar("Copying", size_bytes) as bar:

        def counted() -> Iterator[bytes]:
            for data in chunks:
                bar.advance(len(data))
                yield data

        done = file_sessions.upload(client, path, counted())
    if done["op"] == "error":
        raise Failure(done["message"], done["hint"])

"""Gives a service a claim for each VOLUME of its image, as Docker gives it an anonymous volume."""

from __future__ import annotations

import posixpath
from pathlib import PurePosixPath

from edgek.api.kinds.persistentvolumeclaim import IMAGE_VOLUME
from edgek.api.podspec import options
from edgek.projects.compose.data import storage
from edgek.projects.compose.draft import Draft, Node, Unit, dns_name
from edgek.projects.compose.services import extension


def mount(draft: Draft, unit: Unit) -> None:
    """Mount a claim at each VOLUME of a service's image that has no mount.

    Call it when the service has its own mounts. Replicas would share a claim, and a Job ends.

    A VOLUME that a running container already has without a claim is left alone, with a warning,
    until the service's image changes. No image is pulled for a service whose `nodeName` may be
    another host."""
    for entry in unit.node["volumes_from"].each():
        _mount_those_of(draft, unit, entry)
    is_passing = unit.workload["kind"] == "Job" and not _lends_volumes(draft, unit)
    if is_passing or unit.workload["spec"].get("replicas", 1) > 1:
        return
    host = draft.site.host
    at = unit.node["image"]
    answers = extension.answers(unit)
    had = host.image_claims.get(unit.name, ())
    is_here = extension.setting(draft, unit, "nodeName").value in (None, draft.site.node)
    may_pull = is_here and not draft.errors and unit.container["imagePullPolicy"] != "Never"
    image = unit.container["image"]
    paths = host.volumes_of(image, may_pull)
    if paths is None:
        paths = had
    declared = {dns_name(v["name"].value or key) for key, v in draft.root["volumes"].items()}
    for path in sorted({posixpath.normpath(f"/{p.lstrip('/')}") for p in paths}):
        if answers.get(path) is False or _is_mounted(unit, path):
            continue
        if (unit.name, image, path) in host.unkept and path not in {*had, *answers}:
            message = f"what the running container has in {path}, a VOLUME, is lost at its restart"
            draft.warn(at, message, "save it with `edgek cp`, then list the path under `volumes`")
            continue
        origin = unit.key + path
        if dns_name(origin) in declared:
            origin += "/image"
        name, source = storage.claim(draft, origin, at)
        draft.claims[name]["metadata"]["annotations"][IMAGE_VOLUME] = f"{unit.name}:{path}"
        unit.claims.append(name)
        unit.annotate(options.FILL_VOLUMES, storage.add_mount(draft, unit, at, name, source, path))


def _lends_volumes(draft: Draft, unit: Unit) -> bool:
    """Return whether another service names this one in `volumes_from`."""
    lists = (other.node["volumes_from"].value or () for other in draft.units.values())
    return any(entry.partition(":")[0] == unit.key for entries in lists for entry in entries)


def _mount_those_of(draft: Draft, unit: Unit, entry: Node) -> None:
    """Mount the claims for VOLUMEs that the service in an entry of `volumes_from` has."""
    key, _, mode = entry.value.partition(":")
    lender = draft.units[key]
    if lender.workload["spec"].get("replicas", 1) > 1:
        message = f"{key} has replicas, so the VOLUMEs of its image are not shared"
        draft.warn(entry, message, "mount a named volume there")
    volumes = {volume["name"]: volume for volume in lender.pod.get("volumes", ())}
    taken = {own["mountPath"] for own in unit.container.get("volumeMounts", ())}
    taken |= {listed["target"] for listed in lender.node["volumes"].value or ()}
    for lent in lender.container.get("volumeMounts", ()):
        name = volumes[lent["name"]].get("persistentVolumeClaim", {}).get("claimName")
        if name not in draft.claims or lent["mountPath"] in taken:
            continue
        source = {"persistentVolumeClaim": {"claimName": name}}
        at = Node({"read_only": mode == "ro" or lent.get("readOnly")}, entry.place, entry.path)
        storage.add_mount(draft, unit, at, name, source, lent["mountPath"])
        unit.claims.append(name)


def _is_mounted(unit: Unit, path: str) -> bool:
    """Return whether a path in the container is a mount, or lies below a writable mount."""
    mounts = unit.container.get("volumeMounts", ())
    tops = {PurePosixPath(m["mountPath"]): m.get("readOnly") for m in mounts}
    place = PurePosixPath(path)
    return place in tops or any(top in tops and not tops[top] for top in place.parents)

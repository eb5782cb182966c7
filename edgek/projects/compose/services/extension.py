"""Translates `x-edgek`, Compose's extension for routes, an address, placement and data.

A replica stays until it is deleted, even if its key leaves the file.
"""

from __future__ import annotations

import posixpath
from contextlib import suppress
from typing import Any

from edgek.api.files.documents import invalid
from edgek.api.kinds.ingress_annotations import NGINX
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE
from edgek.api.kinds.traefik_rules import Match
from edgek.api.machinery.fields import did_you_mean
from edgek.api.machinery.places import BOOLEAN_WORDS
from edgek.api.podspec.options import VOLUME_FEATURES
from edgek.api.quantity import Quantity
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.projects.compose.services import address, labels, routers

KEY = "x-edgek"
# A mapping lists its keys, or has "*" for any. Those of the project are defaults for its services.
_PROJECT = {
    "address": object,  # `address.py` checks it.
    "nodeName": str,
    "nodeSelector": {"*": str},
    "replica": {"interval": str, "nodeName": str},
    "update": object,  # `following.py` checks it.
}
_ROUTE = {"port": int, "tls": bool, "issuer": str, "login": str}
_VOLUMES = {"claims": {"*": Quantity}, "data": {"*": bool}, "volumeFeatures": bool}
_SERVICE = {"host": str, **_ROUTE, **_VOLUMES, **_PROJECT}
_EXPECTED = {str: "a name or other text", int: "a port number", bool: "true or false"}
_WORDS = {"true": True, "false": False, **BOOLEAN_WORDS}


def prepare(draft: Draft) -> None:
    """Validate `x-edgek`, and record the bind mounts that it makes claims. Raises Invalid."""
    _check(draft, draft.root[KEY], _PROJECT)
    for _, service in draft.root["services"].items():
        _check(draft, service[KEY], _SERVICE)
    if draft.errors:
        raise invalid(draft.errors, draft.errors[0].file)
    for key, service in draft.root["services"].items():
        draft.claimed |= {(key, target) for target, _ in service[KEY]["claims"].items()}


def _check(draft: Draft, at: Node, form: Any) -> None:
    """Refuse each key or value under `at` that does not fit the form.

    Variables give text, so a number or a flag may be text."""
    value = at.value
    if isinstance(form, dict) and isinstance(value, dict):
        for key, entry in at.items():
            inner = form.get(key, form.get("*"))
            if inner is None:
                draft.refuse(entry, "unknown key", did_you_mean(key, form) or ", ".join(form))
            elif entry.value is None:
                draft.refuse(entry, "it has no value", "give it one, or remove it")
            else:
                _check(draft, entry, inner)
    elif isinstance(form, dict):
        if value is not None:
            draft.refuse(at, "expected a mapping", "see `edgek help compose`")
    elif form is Quantity:
        try:
            Quantity.parse(str(value))
        except ValueError:
            draft.refuse(at, "expected a size such as 20Gi")
    elif form is not object and not _is_scalar_of(form, value):
        draft.refuse(at, f"expected {_EXPECTED[form]}")


def _is_scalar_of(form: type, value: Any) -> bool:
    """Return whether a value is acceptable where a `str`, an `int` or a `bool` is expected."""
    if form is bool:
        return str(value).lower() in _WORDS
    return type(value) in (form, str) and value != ""


def extend(draft: Draft) -> None:
    """Apply `x-edgek` and Traefik's labels: claim sizes, replicas, waivers, placement and routes.
    Call this when every unit has its mounts, and before pods are pinned to their data."""
    all_routers = labels.read(draft)
    sizes: dict[str, Quantity] = {}
    for unit in draft.units.values():
        for target, at in unit.node[KEY]["claims"].items():
            _set_claim_size(draft, unit, target, at, sizes)
        _replicate(draft, unit)
        _waive_protection(draft, unit)
        if _WORDS.get(str(unit.node[KEY]["volumeFeatures"].value).lower()):
            unit.annotate(VOLUME_FEATURES, unit.name)
        if router := _router(draft, unit, all_routers):
            all_routers.append(router)
        for key, at in setting(draft, unit, "nodeSelector").items():
            if unit.pod.setdefault("nodeSelector", {}).setdefault(key, at.value) != at.value:
                draft.refuse(at, "a service in the same pod asks for another value")
            draft.mark(unit.pod["nodeSelector"], key, at)
        if at := setting(draft, unit, "nodeName"):
            _pin(draft, unit, at)
    routers.publish(draft, all_routers)
    address.publish(draft, {unit: setting(draft, unit, "address") for unit in draft.units.values()})


def setting(draft: Draft, unit: Unit, key: str) -> Node:
    """Return a key of the service's `x-edgek`, or else that of the project's."""
    own = unit.node[KEY][key]
    return draft.root[KEY][key] if own.value is None else own


def answers(unit: Unit) -> dict[str, bool]:
    """Return `x-edgek.data`: for each path in the container, whether the user calls it data."""
    given = unit.node[KEY]["data"].items()
    return {posixpath.normpath(path): _WORDS[str(at.value).lower()] for path, at in given}


def _waive_protection(draft: Draft, unit: Unit) -> None:
    """Add a WorkloadPolicy that waives protection for what `x-edgek.data` marks as not data.

    A path at which nothing is mounted is a VOLUME of the image."""
    mounts = {posixpath.normpath(m["mountPath"]): m for m in unit.container.get("volumeMounts", ())}
    volumes = {volume["name"]: volume for volume in unit.pod.get("volumes", ())}
    places: set[str] = set()
    for path, at in unit.node[KEY]["data"].items():
        path = posixpath.normpath(path)
        mount = mounts.get(path, {})
        is_data = answers(unit)[path]
        volume = volumes.get(mount.get("name"), {})
        if not path.startswith("/") or (is_data and not mount):
            hint = "write the path in the container, and list it under `volumes`"
            draft.refuse(at, "the service has no mount there", hint)
        elif is_data or ((unit.key, path) in draft.folders):
            continue
        elif host := volume.get("hostPath"):
            places.add(posixpath.join(host["path"], mount.get("subPath", "")).rstrip("/") or "/")
        elif nfs := volume.get("nfs"):
            places.add(f"{nfs['server']}:{nfs['path']}")
        else:
            places.add(volume.get("persistentVolumeClaim", {}).get("claimName", path))
    if places:
        at = unit.node[KEY]["data"]
        draft.workload_policy(unit, "unprotected", at, unprotected=sorted(places))


def _pin(draft: Draft, unit: Unit, at: Node) -> None:
    """Pin a service's pod to the node that `at` names, with all pods linked to it by claims."""
    if unit.pod.get("nodeName", at.value) != at.value:
        message = f"{unit.key} shares a volume or a network with a service on another node"
        draft.refuse(at, message, "give them the same nodeName")
        return
    group = [unit]
    for member in group:
        draft.put(member.pod, "nodeName", at)
        if member.host_data is not None and draft.site.node not in ("", at.value):
            message = f"this is the path on {at.value}: no files are copied from {draft.site.node}"
            draft.warn(member.host_data, message)
        units = draft.units.values()
        linked = (u for u in units if u.owner == member.owner or {*u.claims} & {*member.claims})
        group += [other for other in linked if other not in group]


def _set_claim_size(
    draft: Draft, unit: Unit, target: str, at: Node, sizes: dict[str, Quantity]
) -> None:
    """Give the claim mounted at `target` the size from `x-edgek.claims`.

    Mounts can share a claim, which then gets the largest of their sizes."""
    mounts = {m["mountPath"]: m["name"] for m in unit.container.get("volumeMounts", ())}
    claims = {v["name"]: v.get("persistentVolumeClaim", {}) for v in unit.pod.get("volumes", ())}
    name = claims.get(mounts.get(target), {}).get("claimName")
    if name not in draft.claims:
        hint = "write the path in the container, as it stands in `volumes`"
        draft.refuse(at, "the service has no bind mount or volume of its own there", hint)
        return
    size = Quantity.parse(str(at.value))
    sizes[name] = max(size, sizes.get(name, size))
    draft.put(draft.claims[name]["spec"]["resources"]["requests"], "storage", at, str(sizes[name]))
    metadata = draft.claims[name]["metadata"]
    annotations = {k: v for k, v in metadata.pop("annotations", {}).items() if k != ANY_SIZE}
    if annotations:
        metadata["annotations"] = annotations
    _warn_of_uncopied_files(draft, unit, target, at)


def _warn_of_uncopied_files(draft: Draft, unit: Unit, target: str, at: Node) -> None:
    """Warn if the bind mount at `target` has files, since the claim in its place starts empty.

    The folder stays as it is, and `edgek volume cp` can copy its files into the claim."""
    for mount in unit.node["volumes"].value:
        if (mount["type"], mount["target"]) == ("bind", target):
            path = posixpath.normpath(posixpath.join(draft.folder, mount["source"]))
            with suppress(OSError):  # It is outside the tree, or only its container may read it.
                if draft.site.tree.names(path) or draft.site.tree.read(path):
                    message = f"the claim starts empty: {mount['source']} is not copied to it"
                    draft.warn(at, message, "see `edgek help compose`")


def _replicate(draft: Draft, unit: Unit) -> None:
    """Add a VolumeReplica for each of the service's claims, if `x-edgek.replica` is set."""
    at = setting(draft, unit, "replica")
    if at.value is None:
        return
    if unit.host_data is not None:
        draft.warn(
            unit.host_data, "a host's path has no replica", "see Data in `edgek help compose`"
        )
    elif not unit.claims and unit.node[KEY]["replica"].value is not None:
        draft.refuse(at, "the service has no volume to copy", "give it one")
    for name in unit.claims:
        spec = {"claimName": name, **at.value}
        draft.once("edgek.dev/v1", "VolumeReplica", name, at, at.value, spec=spec)


def _router(draft: Draft, unit: Unit, others: list[routers.Router]) -> routers.Router | None:
    """Return the router that the service's `x-edgek.host` asks for, or None without that key."""
    given = unit.node[KEY]
    host = given["host"]
    if not host:
        for key in _ROUTE:
            if given[key].value is not None:
                draft.refuse(given[key], "it is a setting of a route", "add `host`")
        return None
    if any(other.unit is unit and other.restricted for other in others):
        message = "this route would lack the restrictions in the service's labels"
        draft.refuse(host, message, "add the host name to the router's rule instead")
    tls = _WORDS.get(str(given["tls"].value).lower(), True)
    annotations = {}
    if issuer := given["issuer"]:
        annotations["cert-manager.io/cluster-issuer"] = issuer.value
        if not tls:
            draft.refuse(issuer, "a route without TLS has no certificate", "remove `tls`")
    if login := given["login"]:
        annotations |= {f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": login.value}
    port = routers.port_of(draft, unit, given["port"], host, "add `port`")
    return routers.Router(
        name=unit.name,
        at=host,
        matches=[Match(host.value.lower())],
        priority=len(f"Host(`{host.value}`)"),
        ports={443} if tls else {80, 443},
        unit=unit,
        port=port,
        annotations=annotations,
        certified=tls,
        restricted=bool(login),
    )

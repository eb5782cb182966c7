"""Translates `x-edgek`, Compose's extension for a host name, placement, data and a replica."""

from __future__ import annotations

import posixpath
from contextlib import suppress
from typing import Any

from edgek.api.files.documents import invalid
from edgek.api.files.places import BOOLEAN_WORDS
from edgek.api.kinds.ingress_annotations import NGINX
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE
from edgek.api.kinds.traefik_rules import Match
from edgek.api.machinery.fields import did_you_mean
from edgek.api.quantity import Quantity
from edgek.compose import labels, routers
from edgek.compose.draft import Draft, Node, Unit

KEY = "x-edgek"
# A mapping lists its keys, or has "*" for any. Those of the project are defaults for its services.
_PROJECT = {
    "nodeName": str,
    "nodeSelector": {"*": str},
    "replica": {"interval": str, "nodeName": str},
    "update": object,  # `following.py` checks it.
}
_ROUTE = {"port": int, "tls": bool, "issuer": str, "login": str}
_SERVICE = {"host": str, **_ROUTE, "claims": {"*": Quantity}, "data": {"*": bool}, **_PROJECT}
_EXPECTED = {str: "a name or other text", int: "a port number", bool: "true or false"}
_WORDS = {"true": True, "false": False, **BOOLEAN_WORDS}


def prepare(draft: Draft) -> None:
    """Check the types, and choose the bind mounts that become claims. Raises Invalid."""
    _check(draft, draft.root[KEY], _PROJECT)
    for _, service in draft.root["services"].items():
        _check(draft, service[KEY], _SERVICE)
    if draft.errors:
        raise invalid(draft.errors, draft.errors[0].file)
    for key, service in draft.root["services"].items():
        draft.claimed |= {(key, target) for target, _ in service[KEY]["claims"].items()}


def _check(draft: Draft, at: Node, form: Any) -> None:
    """Variables give text, so a number or a flag may be text."""
    value = at.value
    if isinstance(form, dict) and isinstance(value, dict):
        for key, each in at.items():
            if (inner := form.get(key, form.get("*"))) is None:
                draft.refuse(each, "unknown key", did_you_mean(key, form) or ", ".join(form))
            elif each.value is None:
                draft.refuse(each, "it has no value", "give it one, or remove it")
            else:
                _check(draft, each, inner)
    elif isinstance(form, dict):
        if value is not None:
            draft.refuse(at, "expected a mapping", "see `edgek help compose`")
    elif form is Quantity:
        try:
            Quantity.parse(str(value))
        except ValueError:
            draft.refuse(at, "expected a size such as 20Gi")
    elif form is not object and not (
        str(value).lower() in _WORDS if form is bool else type(value) in (form, str) and value != ""
    ):
        draft.refuse(at, f"expected {_EXPECTED[form]}")


def extend(draft: Draft) -> None:
    """Call it when every unit has its mounts, and before pods are pinned to their data."""
    found = labels.read(draft)
    sizes: dict[str, Quantity] = {}
    for unit in draft.units.values():
        for target, at in unit.node[KEY]["claims"].items():
            _size(draft, unit, target, at, sizes)
        _replicate(draft, unit)
        _waive(draft, unit)
        found += filter(None, [_router(draft, unit, found)])
        for key, at in setting(draft, unit, "nodeSelector").items():
            if unit.pod.setdefault("nodeSelector", {}).setdefault(key, at.value) != at.value:
                draft.refuse(at, "a service in the same pod asks for another value")
            draft.mark(unit.pod["nodeSelector"], key, at)
        if at := setting(draft, unit, "nodeName"):
            _pin(draft, unit, at)
    routers.publish(draft, found)


def setting(draft: Draft, unit: Unit, key: str) -> Node:
    own = unit.node[KEY][key]
    return draft.root[KEY][key] if own.value is None else own


def answers(unit: Unit) -> dict[str, bool]:
    """By path in the container, whether the person has called it data."""
    given = unit.node[KEY]["data"].items()
    return {posixpath.normpath(path): _WORDS[str(at.value).lower()] for path, at in given}


def _waive(draft: Draft, unit: Unit) -> None:
    """A path at which nothing is mounted is a VOLUME of the image."""
    mounts = {posixpath.normpath(m["mountPath"]): m for m in unit.container.get("volumeMounts", ())}
    volumes, places = {v["name"]: v for v in unit.pod.get("volumes", ())}, set[str]()
    for path, at in unit.node[KEY]["data"].items():
        path = posixpath.normpath(path)
        mount, is_data = mounts.get(path, {}), answers(unit)[path]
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
        spec = {"targets": {"selector": {"matchLabels": dict(unit.selector)}}}
        name, at = f"{unit.name}-unprotected", unit.node[KEY]["data"]
        waiver = {**spec, "unprotected": sorted(places)}
        draft.add("edgek.dev/v1", "WorkloadPolicy", name, at, unit.name, spec=waiver)


def _pin(draft: Draft, unit: Unit, at: Node) -> None:
    """Pin a pod, and all that share a claim with it."""
    if unit.pod.get("nodeName", at.value) != at.value:
        message = f"{unit.key} shares a volume or a network with a service on another node"
        draft.refuse(at, message, "give them the same nodeName")
        return
    group = [unit]
    for each in group:
        draft.put(each.pod, "nodeName", at)
        if each.host_data is not None and draft.site.node not in ("", at.value):
            message = f"this is the path on {at.value}: no files are copied from {draft.site.node}"
            draft.warn(each.host_data, message)
        units = draft.units.values()
        linked = (u for u in units if u.owner == each.owner or {*u.claims} & {*each.claims})
        group += [other for other in linked if other not in group]


def _size(draft: Draft, unit: Unit, target: str, at: Node, sizes: dict[str, Quantity]) -> None:
    """Mounts can share a claim, which then gets the largest of their sizes."""
    mounts = {m["mountPath"]: m["name"] for m in unit.container.get("volumeMounts", ())}
    claims = {v["name"]: v.get("persistentVolumeClaim", {}) for v in unit.pod.get("volumes", ())}
    if (name := claims.get(mounts.get(target), {}).get("claimName")) not in draft.claims:
        hint = "write the path in the container, as it stands in `volumes`"
        draft.refuse(at, "the service has no bind mount or volume of its own there", hint)
        return
    size = Quantity.parse(str(at.value))
    sizes[name] = max(size, sizes.get(name, size))
    draft.put(draft.claims[name]["spec"]["resources"]["requests"], "storage", at, str(sizes[name]))
    metadata = draft.claims[name]["metadata"]
    if marks := {k: v for k, v in metadata.pop("annotations", {}).items() if k != ANY_SIZE}:
        metadata["annotations"] = marks
    for mount in unit.node["volumes"].value:
        if (mount["type"], mount["target"]) == ("bind", target):
            path = posixpath.normpath(posixpath.join(draft.folder, mount["source"]))
            with suppress(OSError):  # It is outside the tree, or only its container may read it.
                if draft.site.tree.names(path) or draft.site.tree.read(path):
                    message = f"the claim starts empty: {mount['source']} is not copied to it"
                    draft.warn(at, message, "see `edgek help compose`")


def _replicate(draft: Draft, unit: Unit) -> None:
    if (at := setting(draft, unit, "replica")).value is None:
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
    given = unit.node[KEY]
    if not (host := given["host"]):
        for key in (key for key in _ROUTE if given[key].value is not None):
            draft.refuse(given[key], "it is a setting of a route", "add `host`")
        return None
    if any(other.unit is unit and other.restricted for other in others):
        message = "this route would lack the restrictions in the service's labels"
        draft.refuse(host, message, "add the host name to the router's rule instead")
    tls, notes = _WORDS.get(str(given["tls"].value).lower(), True), {}
    if issuer := given["issuer"]:
        notes["cert-manager.io/cluster-issuer"] = issuer.value
        if not tls:
            draft.refuse(issuer, "a route without TLS has no certificate", "remove `tls`")
    if login := given["login"]:
        notes |= {f"{NGINX}auth-type": "basic", f"{NGINX}auth-secret": login.value}
    port = routers.port_of(draft, unit, given["port"], host, "add `port`")
    return routers.Router(
        unit.name,
        host,
        [Match(host.value.lower())],
        len(f"Host(`{host.value}`)"),
        {443} if tls else {80, 443},
        unit,
        port,
        notes,
        tls,
        bool(login),
    )

"""Serves version, health, API discovery (legacy and aggregated) and OpenAPI from the registry."""

from __future__ import annotations

import hashlib
from functools import cache
from typing import Any

import orjson

from edgek import __version__
from edgek.api.registry import KINDS, Kind
from edgek.errors import NotFound
from edgek.server.http.messages import JSON, TEXT, Reply, Request
from edgek.server.http.negotiate import aggregated
from edgek.server.routes import (
    ACCESS,
    AUTOSCALING_V1,
    EVENTS_V1,
    GATEWAY_V1BETA1,
    METRICS,
    ApiRoute,
)

# The Kubernetes API whose shape we speak: clients compare minor versions, and refuse or warn.
KUBERNETES_VERSION = ("1", "34")
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
# kubectl asks for it where it finds no schema in version 3 (of a List, or a kind that we lack), and
# takes a 404 for the answer to whatever it was about. An empty document (its field 1, "2.0") does.
PROTOBUF_2 = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
_OPENAPI_2 = b"\x0a\x032.0"
_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "update", "watch")
REVIEW_KINDS = {
    ("authentication.k8s.io", "v1"): ("SelfSubjectReview", "TokenReview"),
    ACCESS: (
        "LocalSubjectAccessReview",
        "SelfSubjectAccessReview",
        "SelfSubjectRulesReview",
        "SubjectAccessReview",
    ),
}
# The resources that are not stored: (plural, singular, kind, namespaced, verbs).
_UNSTORED = {
    METRICS: [
        ("nodes", "", "NodeMetrics", False, ["get", "list"]),
        ("pods", "", "PodMetrics", True, ["get", "list"]),
    ],
    **{
        at: [(f"{k.lower()}s", k.lower(), k, k.startswith("Local"), ["create"]) for k in kinds]
        for at, kinds in REVIEW_KINDS.items()
    },
}
_POD_EXTRA = (
    ("log", "Pod", "", "", ("get",)),
    ("attach", "PodAttachOptions", "", "", ("create", "get")),
    ("exec", "PodExecOptions", "", "", ("create", "get")),
    ("portforward", "PodPortForwardOptions", "", "", ("create", "get")),
    ("eviction", "Eviction", "policy", "v1", ("create",)),
    ("ephemeralcontainers", "Pod", "", "", ("get", "patch", "update")),
)


def page(route: ApiRoute, request: Request) -> Reply:
    """Raises NotFound."""
    match (route.page, *route.rest):
        case ("version",) | ("version", ""):
            return Reply.json(version())
        case ("healthz" | "livez" | "readyz", *_):
            return Reply(200, b"ok", TEXT)
        case ("api",):
            return _api(request)
        case ("apis",):
            return _apis(request)
        case ("api", "v1"):
            return Reply.json(resources("", "v1"))
        case ("apis", group):
            return Reply.json(_group(_require_group(group)))
        case ("apis", group, version_):
            _require_group(group)
            return Reply.json(resources(group, version_))
        case ("openapi", "v2"):
            return Reply(200, _OPENAPI_2, PROTOBUF_2)
        case ("openapi", "v3"):
            return Reply.json(_openapi_index())
        case ("openapi", "v3", "api", "v1"):
            return _openapi("", "v1")
        case ("openapi", "v3", "apis", group, version_):
            _require_group(group)
            return _openapi(group, version_)
        case _:
            raise NotFound("the server could not find the requested resource")


def version() -> dict[str, str]:
    major, minor = KUBERNETES_VERSION
    return {
        "major": major,
        "minor": minor,
        "emulationMajor": major,
        "emulationMinor": minor,
        "gitVersion": f"v{major}.{minor}.0+edgek.{__version__}",
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "",
        "platform": "linux",
        "edgek": __version__,
    }


@cache
def groups() -> tuple[tuple[str, str], ...]:
    """(group, version) of every named group, in the registry's order."""
    return (*_stored_groups(), AUTOSCALING_V1, GATEWAY_V1BETA1, EVENTS_V1, *_UNSTORED)


def _stored_groups() -> tuple[tuple[str, str], ...]:
    return tuple(dict.fromkeys((k.group, k.version) for k in KINDS.kinds if k.group))


@cache
def resources(group: str, version_: str) -> dict[str, Any]:
    """APIResourceList. Raises NotFound."""
    kinds = _kinds(group, version_)
    if not kinds and (group, version_) not in _UNSTORED:
        raise NotFound("the server could not find the requested resource")
    return {
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": f"{group}/{version_}" if group else version_,
        "resources": [row for kind in kinds for row in _resource_rows(kind)]
        or [
            dict(zip(("name", "singularName", "kind", "namespaced", "verbs"), row, strict=True))
            for row in _UNSTORED[group, version_]
        ],
    }


def _kinds(group: str, version_: str) -> list[Kind]:
    if (group, version_) == EVENTS_V1:
        return [KINDS.by_name["Event"]]
    stored = {AUTOSCALING_V1: "v2", GATEWAY_V1BETA1: "v1"}.get((group, version_), version_)
    return [k for k in KINDS.kinds if (k.group, k.version) == (group, stored)]


def _resource_rows(kind: Kind) -> list[dict[str, Any]]:
    row: dict[str, Any] = {
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.namespaced,
        "kind": kind.name,
        "verbs": list(_VERBS),
    }
    if kind.short:
        row["shortNames"] = list(kind.short)
    if categories := kind.all_categories():
        row["categories"] = categories
    return [row, *(_subresource_row(kind, *sub) for sub in _subresources(kind))]


def _subresource_row(
    kind: Kind, name: str, of: str, group: str, version_: str, verbs: tuple[str, ...]
) -> dict[str, Any]:
    row: dict[str, Any] = {
        "name": f"{kind.plural}/{name}",
        "singularName": "",
        "namespaced": kind.namespaced,
        "kind": of,
        "verbs": list(verbs),
    }
    return row | ({"group": group, "version": version_} if group else {})


def _subresources(kind: Kind) -> list[tuple[str, str, str, str, tuple[str, ...]]]:
    """(name, kind, group, version, verbs)."""
    found: list[tuple[str, str, str, str, tuple[str, ...]]] = []
    if kind.name == "Namespace":
        found.append(("finalize", kind.name, "", "", ("update",)))
    if kind.status:
        found.append(("status", kind.name, "", "", ("get", "patch", "update")))
    if kind.name == "ServiceAccount":
        found.append(("token", "TokenRequest", "authentication.k8s.io", "v1", ("create",)))
    if kind.scale:
        found.append(("scale", "Scale", "autoscaling", "v1", ("get", "patch", "update")))
    if kind.name in ("Pod", "Service", "Node"):
        verbs = ("get",) if kind.name == "Node" else ("create", "delete", "get", "patch", "update")
        found.append(("proxy", f"{kind.name}ProxyOptions", "", "", verbs))
    return [*found, *(_POD_EXTRA if kind.name == "Pod" else ())]


# --- groups --------------------------------------------------------------------------------


def _api(request: Request) -> Reply:
    if aggregated(request):
        return Reply(200, orjson.dumps(_aggregate([("", "v1")])), AGGREGATED)
    return Reply.json(
        {
            "kind": "APIVersions",
            "versions": ["v1"],
            "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": ""}],
        }
    )


def _apis(request: Request) -> Reply:
    if aggregated(request):
        return Reply(200, orjson.dumps(_aggregate(list(groups()))), AGGREGATED)
    documents = [_group(group) for group in dict(groups())]
    return Reply.json({"kind": "APIGroupList", "apiVersion": "v1", "groups": documents})


def _group(group: str) -> dict[str, Any]:
    versions = [{"groupVersion": f"{g}/{v}", "version": v} for g, v in groups() if g == group]
    return {
        "kind": "APIGroup",
        "apiVersion": "v1",
        "name": group,
        "versions": versions,
        "preferredVersion": versions[0],
    }


def _require_group(group: str) -> str:
    if all(g != group for g, _ in groups()):
        raise NotFound("the server could not find the requested resource")
    return group


def _aggregate(wanted: list[tuple[str, str]]) -> dict[str, Any]:
    items = [
        {
            "metadata": {"name": group} if group else {"creationTimestamp": None},
            "versions": [
                {
                    "version": version_,
                    "freshness": "Current",
                    "resources": [_discovered(k, group, version_) for k in _kinds(group, version_)]
                    or _discovered_unstored(group, version_),
                }
                for of, version_ in wanted
                if of == group
            ],
        }
        for group in dict(wanted)
    ]
    return {
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items,
    }


def _discovered(kind: Kind, in_group: str, served: str) -> dict[str, Any]:
    subresources = [
        {
            "subresource": name,
            "responseKind": {
                "group": group or ("" if of.startswith("Pod") else kind.group),
                "version": version_ or served,
                "kind": of,
            },
            "verbs": list(verbs),
        }
        for name, of, group, version_, verbs in _subresources(kind)
    ]
    return {
        "resource": kind.plural,
        "responseKind": {"group": in_group, "version": served, "kind": kind.name},
        "scope": "Namespaced" if kind.namespaced else "Cluster",
        "singularResource": kind.singular,
        "shortNames": list(kind.short),
        "categories": kind.all_categories(),
        "verbs": list(_VERBS),
        **({"subresources": subresources} if subresources else {}),
    }


def _discovered_unstored(group: str, version_: str) -> list[dict[str, Any]]:
    return [
        {
            "resource": plural,
            "responseKind": {"group": group, "version": version_, "kind": name},
            "scope": "Namespaced" if namespaced else "Cluster",
            "singularResource": singular,
            "verbs": verbs,
        }
        for plural, singular, name, namespaced, verbs in _UNSTORED[group, version_]
    ]


# --- OpenAPI -------------------------------------------------------------------------------


def _openapi_index() -> dict[str, Any]:
    paths = {"api/v1": ("", "v1")} | {f"apis/{g}/{v}": (g, v) for g, v in _stored_groups()}
    return {
        "paths": {
            path: {"serverRelativeURL": f"/openapi/v3/{path}?hash={_openapi_bytes(*gv)[1]}"}
            for path, gv in paths.items()
        }
    }


def _openapi(group: str, version_: str) -> Reply:
    body, digest = _openapi_bytes(group, version_)
    return Reply(200, body, JSON, (("etag", f'"{digest}"'),))


@cache
def _openapi_bytes(group: str, version_: str) -> tuple[bytes, str]:
    """The document and its hash, made on first use: only kubectl and editors ask."""
    from edgek.api.schema.openapi import openapi

    body = orjson.dumps(openapi(group, version_))
    return body, hashlib.blake2b(body, digest_size=16).hexdigest().upper()

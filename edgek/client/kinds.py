"""The names and API paths of kinds, learned from the agent's discovery documents.

`COMMON` is only a shortcut: it saves two requests for kinds that every agent serves. A new kind
needs no entry there. The typed registry is slow to import, so it is used only when no agent answers
or a kind is not found.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from functools import cache
from typing import Any, NamedTuple
from urllib.parse import quote

from edgek.client.failure import Failure
from edgek.client.http import Client

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
HEADS = ("NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND")  # as kubectl api-resources
_AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


class Kind(NamedTuple):
    name: str
    plural: str
    api_version: str
    short: tuple[str, ...] = ()
    namespaced: bool = True
    scale: bool = False  # It has the scale subresource.
    in_all: bool = False  # `edgek get all` shows it.
    revisioned: bool = False  # It has rollouts and their history.

    @property
    def singular(self) -> str:
        return self.name.lower()

    @property
    def group(self) -> str:
        return self.api_version.rpartition("/")[0]

    @property
    def columns(self) -> tuple[str, ...]:
        """Its row under `HEADS`."""
        namespaced = str(self.namespaced).lower()
        return self.plural, ",".join(self.short), self.api_version, namespaced, self.name

    @property
    def resource(self) -> str:
        """The name that commands print, such as "deployment.apps" or "pod"."""
        return f"{self.singular}.{self.group}" if self.group else self.singular

    def matches(self, text: str) -> bool:
        """Whether `text` is a name of this kind, in any case, with or without the group."""
        name, dot, group = text.lower().partition(".")
        in_group = not dot or (bool(group) and group == self.group)
        return in_group and name in (self.singular, self.plural, *self.short)

    def path(self, namespace: str = "", name: str = "", subresource: str = "") -> str:
        """The URL path. An empty `namespace` means all; cluster-scoped kinds ignore it."""
        root = f"/{'apis' if self.group else 'api'}/{self.api_version}"
        if self.namespaced and namespace:
            root += f"/namespaces/{quote(namespace, safe='')}"
        root += f"/{self.plural}"
        if name:
            root += f"/{quote(name, safe='')}"
        return f"{root}/{subresource}" if subresource else root


COMMON = (
    Kind("Pod", "pods", "v1", ("po",), in_all=True),
    Kind("Service", "services", "v1", ("svc",), in_all=True),
    Kind(
        "Deployment",
        "deployments",
        "apps/v1",
        ("deploy",),
        scale=True,
        in_all=True,
        revisioned=True,
    ),
    Kind("ReplicaSet", "replicasets", "apps/v1", ("rs",), scale=True, in_all=True),
    Kind("Namespace", "namespaces", "v1", ("ns",), namespaced=False),
    Kind("Node", "nodes", "v1", ("no",), namespaced=False),
    Kind("ConfigMap", "configmaps", "v1", ("cm",)),
    Kind("Secret", "secrets", "v1"),
    Kind("Event", "events", "v1", ("ev",)),
)


@cache
def served() -> tuple[Kind, ...]:
    """Every kind that the agent serves, `COMMON` first. Without an agent, this version's kinds."""
    try:
        found = _discover()
    except Failure as failure:
        if failure.reason not in ("ServiceUnavailable", "Forbidden"):
            raise
        found = compiled_in()
    return tuple({kind.name: kind for kind in (*COMMON, *found)}.values())


def resources() -> list[tuple[Kind, dict[str, Any]]]:
    """Each resource of each group in its preferred version, with its row of the discovery."""
    with closing(Client()) as client:
        lists = [client.request("GET", p, accept=_AGGREGATED).json() for p in ("/api", "/apis")]
    groups = (group for document in lists for group in document["items"])
    rows = (row for group in groups for row in group["versions"][0]["resources"])
    return [(_from_discovery(row), row) for row in rows]


def _discover() -> list[Kind]:
    found: dict[str, Kind] = {}
    for kind in (kind for kind, row in resources() if "watch" in row["verbs"]):  # not metrics
        found.setdefault(kind.name, kind)  # Events are served in two groups.
    return list(found.values())


def _from_discovery(row: dict[str, Any]) -> Kind:
    gvk = row["responseKind"]
    return Kind(
        gvk["kind"],
        row["resource"],
        f"{gvk['group']}/{gvk['version']}".removeprefix("/"),
        tuple(row.get("shortNames", ())),
        namespaced=row["scope"] == "Namespaced",
        scale=any(sub["subresource"] == "scale" for sub in row.get("subresources", ())),
        in_all="all" in row.get("categories", ()),
        revisioned="revisioned" in row.get("categories", ()),
    )


def compiled_in() -> list[Kind]:
    """The kinds of this version of edgek, for commands that need no agent."""
    from edgek.api.registry import KINDS

    return [
        Kind(
            k.name,
            k.plural,
            k.api_version,
            k.short,
            k.namespaced,
            k.scale,
            "all" in k.categories,
            "revisioned" in k.all_categories(),
        )
        for k in KINDS.kinds
    ]


def lookup(text: str) -> Kind | None:
    """Find a kind by any of its names. The agent is asked only if it is not in `COMMON`."""
    common = next((kind for kind in COMMON if kind.matches(text)), None)
    return common or next((kind for kind in served() if kind.matches(text)), None)


def named(name: object) -> Kind | None:
    """Find a kind by the `kind` field of a document, which may hold anything."""
    kind = lookup(name) if isinstance(name, str) else None
    return kind if kind is not None and kind.name == name else None


def find(text: str) -> Kind:
    """Like `lookup`, but raise a Failure that says why there is no such kind."""
    if kind := lookup(text):
        return kind
    if newer := next((kind for kind in compiled_in() if kind.matches(text)), None):
        hint = "the agent is older than this command (see edgek version); upgrade it"
        raise Failure(f"the agent does not serve {newer.plural}", hint)
    raise unknown(text, served())


def unknown(text: str, known: Sequence[Kind]) -> Failure:
    """The error for a name that matches none of the `known` kinds."""
    import difflib

    from edgek.api.machinery.unsupported import refusal

    if refused := refusal(text):
        return Failure(refused)
    names = [name for kind in known for name in (kind.plural, kind.singular, *kind.short)]
    if near := difflib.get_close_matches(text.lower(), names, 1):
        return Failure(f"no such kind: {text}", f"did you mean {near[0]}?")
    plurals = ", ".join(kind.plural for kind in known)
    hint = f"a name needs its kind, as in deploy/{text}; edgek knows {plurals}"
    return Failure(f"no such kind: {text}", hint)

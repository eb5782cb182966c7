"""Gives a command the same `Project` that the agent uses.

The typed objects are slow to import, so import this module inside the function that needs it.
"""

from __future__ import annotations

from edgek.api.codec import structure_lenient
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.client import kinds
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.cluster.cache.index import Index, Table
from edgek.projects.project import Project


def named(client: Client, name: str) -> Project:
    """Return the project of that name. It is empty if there is no such namespace.

    Its methods list each kind once, when they first need it, and raise Failure if the client may
    not. So call this again to see later changes. `places` lists cluster-scoped kinds, so for a user
    of one namespace, ask the route of `edgek data` instead.
    """
    return Project(name, _RemoteIndex(client, name))


class _Tables(dict[str, Table]):
    """The objects of one namespace and the cluster-scoped ones, by kind, listed on first use."""

    def __init__(self, client: Client, namespace: str) -> None:
        self._client = client
        self._namespace = namespace

    def __missing__(self, name: str) -> Table:
        kind = kinds.find(name)
        table = Table(next(known.cls for known in KINDS.kinds if known.name == name))
        for doc in self._client.get(kind.path(self._namespace))["items"]:
            obj = structure_lenient({"apiVersion": kind.api_version, "kind": name, **doc})
            table.put((obj.key.namespace, obj.key.name), obj)
        self[name] = table
        return table


class _RemoteIndex(Index):
    """A snapshot of one namespace that reads from the agent's API."""

    def __init__(self, client: Client, namespace: str) -> None:
        super().__init__(classes=())
        self._client = client
        self._namespace = namespace
        self._tables = _Tables(client, namespace)

    def get[T: Object](self, cls: type[T], namespace: str, name: str) -> T | None:
        """Return one object, which is fetched if it is in another namespace."""
        if namespace in ("", self._namespace):
            return super().get(cls, namespace, name)
        obj = self.find(ObjectKey(cls.KIND, namespace, name))
        return obj if isinstance(obj, cls) else None

    def find(self, key: ObjectKey) -> Object | None:
        """Fetch one object. It may be in another namespace, as a project's record is."""
        path = kinds.find(key.kind).path(key.namespace, key.name)
        with tolerating("NotFound"):
            return structure_lenient(self._client.get(path))
        return None

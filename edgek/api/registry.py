"""The list of all kinds, with lookups by name, class and API path.

To add a kind to the API, write its module in `api/kinds` and add one line to `_MODULES`. Decoding,
validation, patching, OpenAPI and `edgek explain` follow from it. Its controller and its printed
columns are registered separately, above this package.
"""

from __future__ import annotations

from importlib import import_module

from edgek.api.kind import Kind as Kind
from edgek.api.meta import Object
from edgek.util.classes import field, frozen

# Discovery lists the kinds in this order.
_MODULES = (
    "namespace",
    "node",
    "pod",
    "service",
    "endpoints",
    "configmap",
    "secret",
    "serviceaccount",
    "rbac",
    "event",
    "persistentvolumeclaim",
    "persistentvolume",
    "controllerrevision",
    "replicationcontroller",
    "replicaset",
    "deployment",
    "statefulset",
    "job",
    "cronjob",
    "daemonset",
    "endpointslice",
    "ingress",
    "ingressclass",
    "gateway",
    "httproute",
    "ingressroute",
    "middleware",
    "poddisruptionbudget",
    "resourcequota",
    "limitrange",
    "networkpolicy",
    "addresspool",
    "priorityclass",
    "runtimeclass",
    "storageclass",
    "workloadpolicy",
    "autoscaler",
    "horizontalpodautoscaler",
    "notifier",
    "gitsource",
    "backupschedule",
    "issuer",
    "certificate",
    "volumereplica",
    "replicapolicy",
    "restorepoint",
    "image",
    "member",
    "user",
)


@frozen
class Registry:
    kinds: tuple[Kind, ...]
    by_name: dict[str, Kind] = field(init=False)

    @by_name.default
    def _index(self) -> dict[str, Kind]:
        return {k.name: k for k in self.kinds}

    def get(self, name: str) -> Kind | None:
        """By exact kind name ("Pod")."""
        return self.by_name.get(name)

    def of(self, cls: type[Object]) -> Kind:
        return self.by_name[cls.KIND]

    def find(self, word: str) -> Kind | None:
        """By anything a person types: kind, plural, singular or short name, any case,
        with or without ".group" ("deploy", "Deployments.apps")."""
        low = word.lower()
        for k in self.kinds:
            names = {k.name.lower(), k.plural, k.singular, *k.short}
            if low in names or (k.group and low in {f"{n}.{k.group}" for n in names}):
                return k
        return None

    def at(self, group: str, version: str, plural: str) -> Kind | None:
        """By API path."""
        return next(
            (k for k in self.kinds if (k.group, k.version, k.plural) == (group, version, plural)),
            None,
        )


def _kinds_of(name: str) -> tuple[Kind, ...]:
    """A module exports its kind as KIND, or several that share their types as KINDS."""
    module = import_module(f"edgek.api.kinds.{name}")
    return (module.KIND,) if hasattr(module, "KIND") else tuple(module.KINDS)


KINDS = Registry(tuple(kind for name in _MODULES for kind in _kinds_of(name)))

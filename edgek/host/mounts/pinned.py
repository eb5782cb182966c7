"""Looks up ConfigMaps and Secrets for one pod, and pins the immutable ones.

As in Kubernetes, a pod keeps an immutable object's contents for its lifetime, even if the object is
deleted and created again. A saved copy (`api/stored/saved_config.py`) replaces the stored object.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeVar, cast

from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectKey
from edgek.host.mounts.variables.env import ConfigMaps, Secrets

T = TypeVar("T", ConfigMap, Secret)


class Pinned:
    """Lookups by (namespace, name), as `env.ConfigMaps` and `env.Secrets`."""

    def __init__(self, configmaps: ConfigMaps, secrets: Secrets) -> None:
        self._configmaps = configmaps
        self._secrets = secrets
        self._kept: dict[ObjectKey, ConfigMap | Secret] = {}
        self.saved: Mapping[ObjectKey, ConfigMap | Secret | None] = {}  # None: it was missing

    def configmap(self, namespace: str, name: str) -> ConfigMap | None:
        return self._get(ObjectKey(ConfigMap.KIND, namespace, name), self._configmaps)

    def secret(self, namespace: str, name: str) -> Secret | None:
        return self._get(ObjectKey(Secret.KIND, namespace, name), self._secrets)

    def find(self, key: ObjectKey) -> ConfigMap | Secret | None:
        return (self.secret if key.kind == Secret.KIND else self.configmap)(key.namespace, key.name)

    def __contains__(self, key: ObjectKey) -> bool:
        """Whether changes of this object do not concern the pod any more."""
        return key in self._kept

    def _get(self, key: ObjectKey, stored: Callable[[str, str], T | None]) -> T | None:
        for known in (self._kept, self.saved):
            if key in known:
                return cast("T | None", known[key])
        found = stored(key.namespace, key.name)
        if found is not None and found.immutable:
            self._kept[found.key] = found
        return found

"""Looks up ConfigMaps and Secrets for one pod, and pins the immutable ones.

As in Kubernetes, a pod keeps an immutable object's contents for its lifetime, even if the object is
deleted and created again.
"""

from __future__ import annotations

from typing import TypeVar

from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectKey
from edgek.mounts.env import ConfigMaps, Secrets

T = TypeVar("T", ConfigMap, Secret)


class Pinned:
    """Lookups by (namespace, name), as `env.ConfigMaps` and `env.Secrets`."""

    def __init__(self, configmaps: ConfigMaps, secrets: Secrets) -> None:
        self._configmaps = configmaps
        self._secrets = secrets
        self._kept: dict[ObjectKey, ConfigMap | Secret] = {}

    def configmap(self, namespace: str, name: str) -> ConfigMap | None:
        kept = self._kept.get(ObjectKey(ConfigMap.KIND, namespace, name))
        return (
            kept if isinstance(kept, ConfigMap) else self._keep(self._configmaps(namespace, name))
        )

    def secret(self, namespace: str, name: str) -> Secret | None:
        kept = self._kept.get(ObjectKey(Secret.KIND, namespace, name))
        return kept if isinstance(kept, Secret) else self._keep(self._secrets(namespace, name))

    def find(self, key: ObjectKey) -> ConfigMap | Secret | None:
        return (self.secret if key.kind == Secret.KIND else self.configmap)(key.namespace, key.name)

    def __contains__(self, key: ObjectKey) -> bool:
        """Whether changes of this object do not concern the pod any more."""
        return key in self._kept

    def _keep(self, found: T | None) -> T | None:
        if found is not None and found.immutable:
            self._kept[found.key] = found
        return found

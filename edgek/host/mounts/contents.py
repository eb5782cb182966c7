"""Computes the files of configMap, secret, downwardAPI and projected volumes.

A missing object raises ConfigError with Kubernetes' message, unless it is optional. `prepare`
chooses the directory and `projections` writes the files.
"""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterator, Mapping

from edgek.api.core import ConfigMap
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.api.volume import (
    ConfigMapProjection,
    ConfigMapVolumeSource,
    KeyToPath,
    ProjectedVolumeSource,
    SecretProjection,
    ServiceAccountTokenProjection,
    Volume,
)
from edgek.errors import ConfigError
from edgek.host.mounts.projections import ProjectedFile, merge, project
from edgek.host.mounts.variables.downward import downward_files
from edgek.host.mounts.variables.env import ConfigMaps, Secrets, checked, decode_secret
from edgek.util.classes import field, frozen

Files = dict[str, ProjectedFile]  # relative path -> file


@frozen
class Sources:
    """Where the contents come from. Lookups are by (namespace, name)."""

    configmaps: ConfigMaps
    secrets: Secrets
    allocatable: Mapping[str, Quantity] = field(factory=dict)  # the node's
    token: Callable[[ServiceAccountTokenProjection], str] | None = None  # issues one for the pod


def contents(pod: Pod, volume: Volume, sources: Sources) -> Files | None:
    """Return the volume's files, or None for another type of volume. Raises ConfigError if an
    object, key or field is missing or a path is invalid."""
    if volume.config_map is not None:
        return _configmap(pod, volume.config_map, volume.config_map.default_mode, sources)
    if volume.secret is not None:
        source = volume.secret
        one = SecretProjection(
            name=source.secret_name, items=source.items, optional=source.optional
        )
        return _secret(pod, one, source.default_mode, sources)
    if volume.downward_api is not None:
        own = volume.downward_api
        return downward_files(pod, own.items, own.default_mode, sources.allocatable)
    if volume.projected is not None:
        return merge(_parts(pod, volume.projected, sources), f"volume {volume.name}")
    return None


def has_downward_api(pod: Pod) -> bool:
    """Return whether the pod has a downward API volume, which must follow label changes."""
    return any(
        v.downward_api is not None
        or (v.projected is not None and any(p.downward_api for p in v.projected.sources))
        for v in pod.spec.volumes
    )


def _parts(pod: Pod, source: ProjectedVolumeSource, sources: Sources) -> Iterator[Files]:
    for part in source.sources:
        if part.config_map is not None:
            yield _configmap(pod, part.config_map, source.default_mode, sources)
        if part.secret is not None:
            yield _secret(pod, part.secret, source.default_mode, sources)
        if part.downward_api is not None:
            items = part.downward_api.items
            yield downward_files(pod, items, source.default_mode, sources.allocatable)
        if (token := part.service_account_token) is not None:
            assert sources.token is not None, "a pod with a token is prepared with an issuer"
            data, item = sources.token(token).encode(), KeyToPath(key="token", path=token.path)
            mode = source.default_mode
            yield project({"token": data}, (item,), mode, optional=False, what="the token")


def _configmap(
    pod: Pod, source: ConfigMapVolumeSource | ConfigMapProjection, mode: int | None, by: Sources
) -> Files:
    namespace = pod.metadata.namespace or ""
    what = f"ConfigMap {namespace}/{source.name}"
    found = checked(by.configmaps(namespace, source.name), "configmap", source)
    data = {} if found is None else _configmap_data(found, what)
    return project(data, source.items, mode, optional=bool(source.optional), what=what)


def _configmap_data(found: ConfigMap, what: str) -> dict[str, bytes]:
    data = {key: text.encode() for key, text in found.data.items()}
    for key, text in found.binary_data.items():
        try:
            data[key] = base64.b64decode(text, validate=True)
        except ValueError as error:
            raise ConfigError(f"key {key} in {what} is not base64: {error}") from error
    return data


def _secret(pod: Pod, source: SecretProjection, mode: int | None, by: Sources) -> Files:
    namespace = pod.metadata.namespace or ""
    found = checked(by.secrets(namespace, source.name), "secret", source)
    data = {} if found is None else {key: decode_secret(found, key) for key in found.data}
    what = f"Secret {namespace}/{source.name}"
    return project(data, source.items, mode, optional=bool(source.optional), what=what)

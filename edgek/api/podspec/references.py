"""Finds the ConfigMaps and Secrets that a pod's containers read."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

from edgek.api.container import Container
from edgek.api.podspec.spec import PodSpec
from edgek.api.volume import Volume

ROOT_CA = "kube-root-ca.crt"  # Kubernetes keeps this ConfigMap in every namespace.


class Reference(NamedTuple):
    kind: str
    name: str
    source: Any  # The field that names it. It has `optional`, and may have `key` or `items`.


def of_pod(spec: PodSpec) -> Iterator[Reference]:
    for volume in spec.volumes:
        yield from of_volume(volume)
    for container in spec.every_container:
        yield from of_environment(container)


def of_volume(volume: Volume) -> Iterator[Reference]:
    yield from _named(volume.config_map, volume.secret)
    for part in volume.projected.sources if volume.projected else ():
        yield from _named(part.config_map, part.secret)


def of_environment(container: Container) -> Iterator[Reference]:
    for whole in container.env_from:
        yield from _named(whole.config_map_ref, whole.secret_ref)
    for one in (var.value_from for var in container.env if var.value_from):
        yield from _named(one.config_map_key_ref, one.secret_key_ref)


def _named(config_map: Any, secret: Any) -> Iterator[Reference]:
    if config_map is not None:
        yield Reference("ConfigMap", config_map.name, config_map)
    if secret is not None:
        yield Reference(
            "Secret", getattr(secret, "name", "") or getattr(secret, "secret_name", ""), secret
        )

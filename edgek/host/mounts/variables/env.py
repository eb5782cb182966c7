"""Resolves a container's environment to plain names and values.

As in Kubernetes, `envFrom` is applied first and then `env`, and a later name replaces an earlier
one. `$(NAME)` in a `value` expands to an earlier variable; values from other sources are not
expanded. A missing source raises ConfigError unless it is optional. The runtime adds the image's
own variables, and these override them.

Source: Kubernetes API reference, EnvVar and EnvFromSource; ObjectFieldSelector.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping
from typing import Any

from edgek.api.container import (
    ConfigMapKeySelector,
    Container,
    EnvFromSource,
    EnvVarSource,
    SecretKeySelector,
)
from edgek.api.core import ConfigMap, Secret
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.errors import ConfigError, KeyMissing, ObjectMissing
from edgek.host.mounts.variables.amounts import resolve_amount
from edgek.host.mounts.variables.expansion import expand
from edgek.util.limits import utf8_bytes

ConfigMaps = Callable[[str, str], ConfigMap | None]  # (namespace, name) -> object
Secrets = Callable[[str, str], Secret | None]

# The kernel rejects a NAME=value string over 32 pages (MAX_ARG_STRLEN). Checking it here lets the
# error name the variable.
ENV_ENTRY_BYTES_MAX = (128 << 10) - 1
# All of them: the kernel gives arguments and environment a quarter of the stack, 2 MiB.
ENV_BYTES_MAX = 1 << 20

_KEYED = re.compile(r"metadata\.(labels|annotations)\['([^']*)'\]")


def resolve_env(
    pod: Pod,
    container: Container,
    configmaps: ConfigMaps,
    secrets: Secrets,
    *,
    pod_ips: tuple[str, ...],
    host_ip: str,
    node_name: str,
    allocatable: Mapping[str, Quantity],
    links: Mapping[str, str] | None = None,
) -> dict[str, str]:
    """Return the variables in Kubernetes' order. `configmaps` and `secrets` look up objects by
    (namespace, name), and `allocatable` is the node's. `links` are the variables of Services,
    which the container's own variables override.

    Raises ConfigError if a source is missing, is not text or exceeds a limit."""
    namespace = pod.metadata.namespace or ""
    env = dict(links or {})
    for source in container.env_from:
        for key, value in _from_whole(namespace, source, configmaps, secrets).items():
            env[(source.prefix or "") + key] = value
    fields = _fields(pod, pod_ips, host_ip, node_name)
    size = 0
    for var in container.env:
        origin = var.value_from
        if origin is None:
            env[var.name] = expand(var.value or "", env)
            size += len(env[var.name])
            if size > 2 * ENV_BYTES_MAX:  # stop before memory runs out; `_check` is exact
                raise ConfigError(f"the environment takes more than {ENV_BYTES_MAX} bytes")
            continue
        if origin.resource_field_ref is not None:
            ref = origin.resource_field_ref
            env[var.name] = resolve_amount(pod, container, ref, allocatable)
            continue
        found = _from_one(namespace, origin, configmaps, secrets, pod, fields)
        if found is not None:
            env[var.name] = found
    _check(env)
    return env


def resolve_field(pod: Pod, path: str) -> str:
    """The value of one `fieldRef.fieldPath`; a label or annotation that is not there is "".

    Raises ConfigError for a path that edgek does not offer.
    """
    return _field(pod, path, _fields(pod, (), "", ""))


def checked[T](found: T | None, kind: str, ref: Any) -> T | None:
    """Return what a reference has found. Raises ObjectMissing for None, unless it is optional."""
    if found is None and not ref.optional:
        raise ObjectMissing(kind, ref.name)
    return found


def decode_secret(secret: Secret, key: str) -> bytes:
    """The bytes of one key. Raises ConfigError if they are not base64 (validation says so
    earlier; a store may still hold such a document)."""
    try:
        return base64.b64decode(secret.data[key], validate=True)
    except ValueError as error:
        where = f"{secret.metadata.namespace}/{secret.metadata.name}"
        raise ConfigError(f"key {key} in Secret {where} is not base64: {error}") from error


def _from_whole(
    namespace: str, source: EnvFromSource, configmaps: ConfigMaps, secrets: Secrets
) -> Mapping[str, str]:
    if (ref := source.config_map_ref) is not None:
        configmap = checked(configmaps(namespace, ref.name), "configmap", ref)
        return configmap.data if configmap else {}
    if (named := source.secret_ref) is not None:
        secret = checked(secrets(namespace, named.name), "secret", named)
        return {key: _secret_text(secret, key) for key in sorted(secret.data)} if secret else {}
    return {}


def _from_one(
    namespace: str,
    source: EnvVarSource,
    configmaps: ConfigMaps,
    secrets: Secrets,
    pod: Pod,
    fields: Mapping[str, str],
) -> str | None:
    if source.config_map_key_ref is not None:
        return _configmap_key(namespace, source.config_map_key_ref, configmaps)
    if source.secret_key_ref is not None:
        return _secret_key(namespace, source.secret_key_ref, secrets)
    if source.field_ref is not None:
        return _field(pod, source.field_ref.field_path, fields)
    return None


def _configmap_key(namespace: str, ref: ConfigMapKeySelector, lookup: ConfigMaps) -> str | None:
    configmap = checked(lookup(namespace, ref.name), "configmap", ref)
    if configmap is not None and ref.key in configmap.data:
        return configmap.data[ref.key]
    if ref.optional:
        return None
    raise KeyMissing("ConfigMap", namespace, ref.name, ref.key)


def _secret_key(namespace: str, ref: SecretKeySelector, lookup: Secrets) -> str | None:
    secret = checked(lookup(namespace, ref.name), "secret", ref)
    if secret is not None and ref.key in secret.data:
        return _secret_text(secret, ref.key)
    if ref.optional:
        return None
    raise KeyMissing("Secret", namespace, ref.name, ref.key)


def _secret_text(secret: Secret, key: str) -> str:
    try:
        return decode_secret(secret, key).decode()
    except UnicodeDecodeError as error:
        where = f"{secret.metadata.namespace}/{secret.metadata.name}"
        raise ConfigError(
            f"key {key} in Secret {where} is not UTF-8 text",
            hint="binary data cannot be an environment variable; mount the Secret as a volume",
        ) from error


def _fields(pod: Pod, pod_ips: tuple[str, ...], host_ip: str, node_name: str) -> dict[str, str]:
    return {
        "metadata.name": pod.metadata.name,
        "metadata.namespace": pod.metadata.namespace or "",
        "metadata.uid": pod.metadata.uid or "",
        "spec.nodeName": node_name,
        "spec.serviceAccountName": pod.spec.account_name,
        "status.podIP": next(iter(pod_ips), ""),
        "status.podIPs": ",".join(pod_ips),
        "status.hostIP": host_ip,
        "status.hostIPs": host_ip,
    }


def _field(pod: Pod, path: str, fields: Mapping[str, str]) -> str:
    if path in fields:
        return fields[path]
    keyed = _KEYED.fullmatch(path)
    if keyed is not None:
        group, key = keyed.groups()
        values = pod.metadata.labels if group == "labels" else pod.metadata.annotations
        return values.get(key, "")
    known = ", ".join((*fields, "metadata.labels['KEY']", "metadata.annotations['KEY']"))
    raise ConfigError(f"resolve fieldRef {path}: unknown path", hint=f"one of {known}")


def _check(env: Mapping[str, str]) -> None:
    total = 0
    for name, value in env.items():
        if not name or "=" in name or "\0" in name:
            raise ConfigError(f"environment variable name {name!r} is not usable")
        if "\0" in value:
            raise ConfigError(f"environment variable {name}: the value holds a NUL byte")
        size = utf8_bytes(name) + utf8_bytes(value) + 2  # "=" and the NUL
        if size > ENV_ENTRY_BYTES_MAX:
            raise ConfigError(
                f"environment variable {name} is {size} bytes; the limit is {ENV_ENTRY_BYTES_MAX}",
                hint="mount the ConfigMap or Secret as a volume instead",
            )
        total += size
    if total > ENV_BYTES_MAX:
        raise ConfigError(
            f"the environment takes {total} bytes; the limit is {ENV_BYTES_MAX}",
            hint="mount the ConfigMap or Secret as a volume instead",
        )

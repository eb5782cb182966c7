"""Validates a pod's volumes and its containers' volume mounts."""

from __future__ import annotations

import re
from collections.abc import Mapping

from edgek.api.claimspec import PersistentVolumeClaimSpec
from edgek.api.container import VolumeMount
from edgek.api.machinery import fields
from edgek.api.machinery.rules import (
    Findings,
    absolute_path_problem,
    data_key_problem,
    label_problem,
    relative_path_problem,
    selector,
    show,
    subdomain_problem,
)
from edgek.api.podspec.validation_fields import own_field, resource_field
from edgek.api.quantity import Resources
from edgek.api.volume import (
    DownwardAPIVolumeFile,
    EmptyDirVolumeSource,
    HostPathVolumeSource,
    InputsVolumeSource,
    KeyToPath,
    ProjectedVolumeSource,
    Volume,
)

ACCESS_MODES = ("ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany", "ReadOnlyMany")
HOST_PATH_TYPES = (
    "",
    "DirectoryOrCreate",
    "Directory",
    "FileOrCreate",
    "File",
    "Socket",
    "CharDevice",
    "BlockDevice",
)
FILE_MODE_MAX, DIRECTORY_MODE_MAX = 0o777, 0o1777
AMOUNT_MAX = 2**63 - 1  # as Kubernetes
MEDIA_REFUSED = dict.fromkeys(
    ("HugePages", "HugePages-2Mi", "HugePages-1Gi"), "nodes offer no huge pages"
)
PROPAGATIONS = ("None", "HostToContainer")
PROPAGATIONS_REFUSED = {"Bidirectional": "mounts do not propagate out of rootless containers"}
# The pod fields that a file can hold. Addresses are not yet known when volumes are created.
OWN_FIELDS = (
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "metadata.labels",
    "metadata.annotations",
)

TOKEN_LIFETIMES_S = (600, 1 << 32)  # the shortest and the longest, as in Kubernetes


def volumes(
    found: Findings, path: str, value: tuple[Volume, ...], containers: frozenset[str]
) -> None:
    """`containers` has the names that a resourceFieldRef may refer to."""
    found.unique(((f"{path}[{n}].name", v.name) for n, v in enumerate(value)), "volume name")
    for n, v in enumerate(value):
        _volume(found, f"{path}[{n}]", v, containers)


def volume_mounts(
    found: Findings, path: str, value: tuple[VolumeMount, ...], names: frozenset[str]
) -> None:
    """Mounts of one container; `names` are the volumes of its pod."""
    found.unique(
        ((f"{path}[{n}].mountPath", m.mount_path.rstrip("/")) for n, m in enumerate(value)),
        "mount path",
    )
    for n, m in enumerate(value):
        at = f"{path}[{n}]"
        if m.name not in names:
            hint = fields.did_you_mean(m.name, names)
            found.bad(
                f"{at}.name",
                f"the pod has no volume named {show(m.name)}",
                hint,
                "FieldValueNotFound",
            )
        found.valid(f"{at}.mountPath", m.mount_path, absolute_path_problem)
        if m.mount_path.strip("/") == "" and m.mount_path:
            found.bad(f"{at}.mountPath", "expected a path below /, got the root itself")
        _part(found, at, m)


def _part(found: Findings, at: str, m: VolumeMount) -> None:
    found.one_of(f"{at}.mountPropagation", m.mount_propagation, PROPAGATIONS, PROPAGATIONS_REFUSED)
    found.valid(f"{at}.subPath", m.sub_path or None, relative_path_problem)
    found.valid(f"{at}.subPathExpr", m.sub_path_expr or None, relative_path_problem)
    if m.sub_path and m.sub_path_expr:
        found.bad(f"{at}.subPathExpr", "expected either subPath or subPathExpr, got both")


def _volume(found: Findings, at: str, v: Volume, containers: frozenset[str]) -> None:
    found.valid(f"{at}.name", v.name, label_problem)
    given = [wire for wire, source in fields.values(v).items() if source and wire != "name"]
    if len(given) > 1:
        found.bad(at, f"expected only one source, got {' and '.join(given)}")
    if v.empty_dir is not None:
        _empty_dir(found, f"{at}.emptyDir", v.empty_dir)
    if v.host_path is not None:
        _host_path(found, f"{at}.hostPath", v.host_path)
    if v.nfs is not None:
        found.valid(f"{at}.nfs.path", v.nfs.path, absolute_path_problem)
        if ":" in v.nfs.path or ".." in v.nfs.path.split("/"):
            found.bad(f"{at}.nfs.path", "expected a path without ':' and '..'")
        if not re.fullmatch(r"[\w\[:][\w.:\]-]*", v.nfs.server, re.ASCII):
            found.bad(f"{at}.nfs.server", "expected a host name or an address")
    if v.inputs is not None:
        _inputs(found, f"{at}.inputs", v.inputs)
    if v.config_map is not None:
        here, name = f"{at}.configMap", v.config_map.name
        found.valid(f"{here}.name", name, subdomain_problem)
        _projection(found, here, v.config_map.items, v.config_map.default_mode)
    if v.secret is not None:
        here, name = f"{at}.secret", v.secret.secret_name
        found.valid(f"{here}.secretName", name, subdomain_problem)
        _projection(found, here, v.secret.items, v.secret.default_mode)
    if v.downward_api is not None:
        here = f"{at}.downwardAPI"
        _mode(found, f"{here}.defaultMode", v.downward_api.default_mode)
        _own_fields(found, here, v.downward_api.items, containers)
        _unique_paths(found, {here: v.downward_api.items})
    if v.projected is not None:
        _projected(found, f"{at}.projected", v.projected, containers)
    if v.persistent_volume_claim is not None:
        name = v.persistent_volume_claim.claim_name
        found.valid(f"{at}.persistentVolumeClaim.claimName", name, subdomain_problem)
    if v.ephemeral is not None:
        spec = v.ephemeral.volume_claim_template.spec
        claim_spec(found, f"{at}.ephemeral.volumeClaimTemplate.spec", spec)


def claim_spec(found: Findings, at: str, spec: PersistentVolumeClaimSpec) -> None:
    access_modes(found, f"{at}.accessModes", spec.access_modes)
    storage_size(found, f"{at}.resources.requests", spec.resources.requests)
    volume_mode(found, f"{at}.volumeMode", spec.volume_mode)
    selector(found, f"{at}.selector", spec.selector)
    found.valid(f"{at}.storageClassName", spec.storage_class_name or None, subdomain_problem)
    found.valid(f"{at}.volumeName", spec.volume_name or None, subdomain_problem)


def access_modes(found: Findings, at: str, modes: tuple[str, ...]) -> None:
    if not modes:
        found.missing(at, "at least one access mode is required, usually ReadWriteOnce")
    for n, mode in enumerate(modes):
        found.one_of(f"{at}[{n}]", mode, ACCESS_MODES)
    if "ReadWriteOncePod" in modes and len(set(modes)) > 1:
        found.forbidden(at, "ReadWriteOncePod cannot be combined with another access mode")


def storage_size(found: Findings, at: str, amounts: Resources) -> None:
    size = amounts.get("storage")
    if size is None:
        found.missing(f"{at}.storage", "a size is required, such as 1Gi")
    elif not 0 < size.value <= AMOUNT_MAX:
        found.bad(f"{at}.storage", f"expected a size above 0, got {size}")


def volume_mode(found: Findings, at: str, mode: str | None) -> None:
    refused = {"Block": "a rootless agent cannot attach block devices"}
    found.one_of(at, mode, ("Filesystem",), refused)


def _projected(
    found: Findings, at: str, source: ProjectedVolumeSource, containers: frozenset[str]
) -> None:
    _mode(found, f"{at}.defaultMode", source.default_mode)
    lists: dict[str, tuple[KeyToPath | DownwardAPIVolumeFile, ...]] = {}
    for n, part in enumerate(source.sources):
        here = f"{at}.sources[{n}]"
        found.exactly_one(here, **fields.values(part))
        if (token := part.service_account_token) is not None:
            there = f"{here}.serviceAccountToken"
            _path(found, f"{there}.path", token.path)
            found.at_least(
                f"{there}.expirationSeconds", token.expiration_seconds, *TOKEN_LIFETIMES_S
            )
        for wire, value in (("configMap", part.config_map), ("secret", part.secret)):
            if value is not None:
                found.valid(f"{here}.{wire}.name", value.name, subdomain_problem)
                _items(found, f"{here}.{wire}", value.items)
                lists[f"{here}.{wire}"] = value.items
        if part.downward_api is not None:
            _own_fields(found, f"{here}.downwardAPI", part.downward_api.items, containers)
            lists[f"{here}.downwardAPI"] = part.downward_api.items
    _unique_paths(found, lists)


def _own_fields(
    found: Findings,
    at: str,
    items: tuple[DownwardAPIVolumeFile, ...],
    containers: frozenset[str],
) -> None:
    for n, item in enumerate(items):
        here = f"{at}.items[{n}]"
        _path(found, f"{here}.path", item.path)
        _mode(found, f"{here}.mode", item.mode)
        found.exactly_one(here, fieldRef=item.field_ref, resourceFieldRef=item.resource_field_ref)
        if item.field_ref is not None:
            own_field(found, f"{here}.fieldRef", item.field_ref, OWN_FIELDS)
        if item.resource_field_ref is not None:
            ref, there = item.resource_field_ref, f"{here}.resourceFieldRef"
            resource_field(found, there, ref)
            if not ref.container_name:
                found.missing(f"{there}.containerName")
            elif ref.container_name not in containers:
                hint = fields.did_you_mean(ref.container_name, containers)
                found.bad(
                    f"{there}.containerName",
                    f"the pod has no container named {show(ref.container_name)}",
                    hint,
                    "FieldValueNotFound",
                )


def _unique_paths(
    found: Findings, lists: Mapping[str, tuple[KeyToPath | DownwardAPIVolumeFile, ...]]
) -> None:
    """Checks file paths across all sources of one volume. `lists` has the items by path."""
    entries = (
        (f"{at}.items[{n}].path", i.path) for at, s in lists.items() for n, i in enumerate(s)
    )
    found.unique(entries, "path")


def _empty_dir(found: Findings, at: str, source: EmptyDirVolumeSource) -> None:
    found.one_of(f"{at}.medium", source.medium, ("", "Memory"), MEDIA_REFUSED)
    _mode(found, f"{at}.mode", source.mode, DIRECTORY_MODE_MAX)
    limit = source.size_limit
    if limit is not None and not 0 <= limit.value <= AMOUNT_MAX:
        found.bad(f"{at}.sizeLimit", f"expected an amount of at least 0, got {limit}")


def _inputs(found: Findings, at: str, source: InputsVolumeSource) -> None:
    """A manifest may have `path`. Admission refuses it."""
    found.exactly_one(at, digest=source.digest, path=source.path)
    if source.digest is not None and not re.fullmatch("sha256:[0-9a-f]{64}", source.digest):
        problem = f"expected sha256: and 64 lowercase hex digits, got {show(source.digest)}"
        found.bad(f"{at}.digest", problem, "name a folder in `path`, and use `edgek apply`")
    if source.path is not None and (not source.path or "\0" in source.path):
        found.bad(f"{at}.path", f"expected a folder, such as '.', got {show(source.path)}")


def _host_path(found: Findings, at: str, source: HostPathVolumeSource) -> None:
    found.valid(f"{at}.path", source.path, absolute_path_problem)
    found.one_of(f"{at}.type", source.type, HOST_PATH_TYPES)


def _projection(
    found: Findings, at: str, items: tuple[KeyToPath, ...], default_mode: int | None
) -> None:
    _mode(found, f"{at}.defaultMode", default_mode)
    _items(found, at, items)
    _unique_paths(found, {at: items})


def _items(found: Findings, at: str, items: tuple[KeyToPath, ...]) -> None:
    for n, item in enumerate(items):
        here = f"{at}.items[{n}]"
        found.valid(f"{here}.key", item.key, data_key_problem)
        _path(found, f"{here}.path", item.path)
        _mode(found, f"{here}.mode", item.mode)


def _path(found: Findings, at: str, path: str) -> None:
    found.valid(at, path, relative_path_problem)
    if path.startswith(".."):
        found.bad(at, f"expected a path that does not begin with '..', got {show(path)}")


def _mode(found: Findings, at: str, mode: int | None, most: int = FILE_MODE_MAX) -> None:
    if mode is not None and not 0 <= mode <= most:
        found.bad(
            at,
            f"expected a file mode from 0 to {most} ({most:#o}), got {mode}",
            "write it as 0o644 or 420",
        )

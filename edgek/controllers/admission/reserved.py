"""The objects that edgek creates for itself."""

from __future__ import annotations

from edgek.api.meta import ObjectKey

ENSURED = ("default", "kube-system")  # These namespaces always exist.
# The file drop records what each file applied in a ConfigMap with this namespace and name prefix.
RECORDS_NAMESPACE = "kube-system"
RECORDS_PREFIX = "filedrop-"
# `edgek node add --replace` keeps the steps that are left in a ConfigMap of that namespace too.
REPLACEMENT_PREFIX = "edgek-replace-"


def is_record(key: ObjectKey) -> bool:
    """Whether the key names a record of the file drop."""
    return key[:2] == ("ConfigMap", RECORDS_NAMESPACE) and key.name.startswith(RECORDS_PREFIX)


def is_replacement_note(key: ObjectKey) -> bool:
    """Whether the key names the note of a host's replacement."""
    return key[:2] == ("ConfigMap", RECORDS_NAMESPACE) and key.name.startswith(REPLACEMENT_PREFIX)


def is_ensured(key: ObjectKey) -> bool:
    """Whether the key names a namespace that always exists and so may not be deleted."""
    return key.kind == "Namespace" and key.name in ENSURED

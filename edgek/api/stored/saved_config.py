"""The format of a saved copy: a Secret with what one template got from one ConfigMap or Secret.

The workload owns it, or the project's history if it must outlast the workload. Its record names the
template and the object, and each key has a prefix that names the object's field.
`projects/updates/records/saved_config.py` has the rules.
"""

from __future__ import annotations

from base64 import b64decode, b64encode

from edgek.api import records
from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectKey, ObjectMeta, StrMap

NAME_PREFIX = "edgek-saved-"
RECORD = f"{records.PREFIX}saved"  # "TEMPLATE_HASH KIND NAME", and " missing" if it did not exist
# On a copy that a history owns: "KIND NAME" of the workload, and its restore point if it has one.
WORKLOAD = f"{records.PREFIX}saved-workload"
POINT = f"{records.PREFIX}saved-point"

Values = ConfigMap | Secret | None


def is_copy(key: ObjectKey) -> bool:
    return key.kind == Secret.KIND and key.name.startswith(NAME_PREFIX)


def data_of(values: Values) -> dict[str, str]:
    if not isinstance(values, ConfigMap):
        return {f"data.{key}": value for key, value in values.data.items()} if values else {}
    texts = {f"data.{key}": b64encode(text.encode()).decode() for key, text in values.data.items()}
    return texts | {f"binary.{key}": value for key, value in values.binary_data.items()}


def record_of(template: str, key: ObjectKey, values: Values) -> str:
    return f"{template} {key.kind} {key.name}{'' if values else ' missing'}"


def source_of(copy: Secret) -> tuple[str, ObjectKey]:
    """Return the template's hash and the object's key."""
    template, kind, name = copy.metadata.annotations[RECORD].split()[:3]
    return template, ObjectKey(kind, copy.key.namespace, name)


def original(copy: Secret) -> Values:
    """Return the object as it was, as far as a pod reads it."""
    if len(copy.metadata.annotations[RECORD].split()) > 3:
        return None
    key, data = source_of(copy)[1], _field(copy.data, "data.")
    meta = ObjectMeta(name=key.name, namespace=key.namespace)
    if key.kind == Secret.KIND:
        return Secret(metadata=meta, data=data)
    texts = {name: b64decode(value).decode() for name, value in data.items()}
    return ConfigMap(metadata=meta, data=texts, binary_data=_field(copy.data, "binary."))


def _field(data: StrMap, prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): v for key, v in data.items() if key.startswith(prefix)}

"""Turns a document from a client into one that can be stored: decodes, defaults and validates it.

It looks only at the document and at its stored predecessor. Checks that need other objects are in
`edgek.controllers.admission`, which calls this module.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from edgek.api import codec
from edgek.api.decoding import unknown_fields
from edgek.api.decoding.defaults import default
from edgek.api.decoding.validation import accepts_update, replicas_max, validate, validate_update
from edgek.api.machinery.data import without_value
from edgek.api.meta import Object
from edgek.api.registry import KINDS
from edgek.errors import FieldError, Invalid
from edgek.util import limits

# The server maintains these fields. Clients only send back what they read, so they are dropped.
BOOKKEEPING = frozenset(
    (
        "managedFields",
        "selfLink",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
    )
)


def admit(
    doc: Any,
    *,
    create: bool,
    old: Mapping[str, Any] | None = None,
    stated_replicas: bool = True,
    validated: Object | None = None,
) -> dict[str, Any]:
    """Returns a new document to store: defaulted, valid, without status and server-side fields.

    `old` is the stored document, if any. Unless `create`, forbidden changes to it are refused. An
    unknown field passes if `old` has it with the same value, because a newer edgek wrote it.
    With `stated_replicas=False`, an unset spec.replicas stays unset, which keeps the current scale.
    `validated` is an error-free result of `examine(doc)`, which saves validating it again.
    metadata.uid and resourceVersion are kept, because they are the client's preconditions.

    Raises Invalid with every FieldError.
    """
    cleaned = tidy(doc)
    kept: list[unknown_fields.Preserved] = []
    unchanged: dict[str, Any] | None = None
    kind = KINDS.get(str(cleaned.get("kind"))) if isinstance(cleaned, dict) else None
    if old is not None and not create and kind is not None:
        from edgek.api.presentation import as_stored  # An idle agent updates nothing.

        cleaned = as_stored(cleaned, old)
        if kind.prepare_update:
            cleaned = kind.prepare_update(cleaned, old)
        content = {**tidy(old), "metadata": cleaned.get("metadata")}
        if content == cleaned:  # It stays as it is, even if a controller left out the defaults.
            unchanged = content
    obj, errors = validated, list[FieldError]()
    if obj is None or cleaned != doc:
        obj, errors = examine(cleaned, replicas=stated_replicas, old=old)
    if errors and old is not None and not oversized(cleaned, old):
        cleaned, kept = unknown_fields.split(cleaned, old)
        if kept:
            obj, errors = examine(cleaned, replicas=stated_replicas, old=old)
    if obj is None or errors:
        raise invalid(doc, errors)
    out = codec.unstructure(obj)
    if old is not None and not create and not accepts_update(old, out):
        errors = validate_update(default(codec.structure_lenient(old)), default(obj))
        if errors:
            raise invalid(doc, errors)
    if KINDS.of(type(obj)).status:
        out.pop("status", None)  # it holds only zero defaults
    if kind and kind.scale and not stated_replicas and cleaned["spec"].get("replicas") is None:
        out["spec"].pop("replicas", None)  # `validated` has the default
    unknown_fields.graft(out, kept)
    return out if unchanged is None else {**unchanged, "metadata": out["metadata"]}


def examine(
    doc: Any, *, replicas: bool = True, old: Mapping[str, Any] | None = None
) -> tuple[Object | None, list[FieldError]]:
    """Returns the typed, defaulted object and all its type errors and broken rules.

    With errors, the object is what could be decoded, or None. A broken rule that only follows from
    a type error is left out. If the stored document `old` exceeds a limit, the new one may be as
    large as it is."""
    if errors := oversized(doc, old):
        return None, errors
    obj, errors = codec.structure_partial(doc)
    if obj is None:
        return None, errors
    obj = default(obj, replicas=replicas)
    broken = validate(obj)
    if broken and old is not None and KINDS.of(type(obj)).scale:
        allowed = 0 <= (cast("Any", obj).spec.replicas or 0) <= replicas_max(old)
        broken = [e for e in broken if not (allowed and e.path == "spec.replicas")]
    errors += [e for e in broken if not any(_overlaps(e.path, s.path) for s in errors)]
    return obj, [*map(without_value, errors)] if obj.KIND == "Secret" else errors


def oversized(doc: Any, old: Mapping[str, Any] | None = None) -> list[FieldError]:
    """Checks the size limits, which comes first because decoding would take too long."""
    why = limits.excess(doc)
    size = 0 if why else limits.text_bytes(doc)
    if size > limits.TEXT_BYTES_MAX and size > limits.text_bytes(old):
        why = f"more than {limits.TEXT_BYTES_MAX} bytes of text in one object"
    hint = "split it into several objects"
    return [FieldError("", why, hint, reason="FieldValueTooLong")] if why else []


def _overlaps(path: str, known: str) -> bool:
    short, long = sorted((path, known), key=len)
    return long.startswith(short) and long[len(short) : len(short) + 1] in ("", ".", "[")


def tidy(doc: Any) -> Any:
    """A copy without server-side bookkeeping and without status, where the kind has one.

    A document of an older API version is converted to the stored one."""
    if type(doc) is not dict and not isinstance(doc, Mapping):
        return doc
    name = doc.get("kind")
    kind = KINDS.get(name) if isinstance(name, str) else None
    out = kind.upgrade(dict(doc)) if kind is not None and kind.upgrade else dict(doc)
    if kind is not None and kind.status:
        out.pop("status", None)
    meta = out.get("metadata")
    if type(meta) is dict and BOOKKEEPING.isdisjoint(meta):
        out["metadata"] = meta.copy()
    elif isinstance(meta, Mapping):
        out["metadata"] = {k: v for k, v in meta.items() if k not in BOOKKEEPING}
    return out


def invalid(doc: Any, errors: list[FieldError]) -> Invalid:
    """Builds the error in Kubernetes' form: `Deployment "web" is invalid: spec.replicas: ...`."""
    more = f" (and {len(errors) - 1} more)" if len(errors) > 1 else ""
    meta = doc.get("metadata") if isinstance(doc, Mapping) else None
    name = (meta.get("name") or meta.get("generateName")) if isinstance(meta, Mapping) else None
    kind = doc.get("kind") if isinstance(doc, Mapping) else None
    what = f'{str(kind)[:80]} "{str(name or "")[:80]}"' if kind else "object"
    return Invalid(
        f"{what} is invalid: {errors[0]}{more}", tuple(errors), name=str(name or "")[:253]
    )

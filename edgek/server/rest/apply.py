"""Serves server-side apply. `api/patch/managers.py` has its rules.

The applied fields are merged into the stored object, the result passes admission like an update,
and it is committed together with its managedFields, provided that the object has not changed.

A status and debug containers have no owners, so an apply to them only adds and changes fields. An
unknown field is refused whatever `fieldValidation` says.
"""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from typing import Any

from edgek.api.decoding.decode import invalid, oversized, tidy
from edgek.api.kinds.job import ORDER
from edgek.api.machinery import times
from edgek.api.patch import fieldsets, handover, managers
from edgek.api.patch.fieldsets import Path
from edgek.api.patch.managers import APPLY, Manager, Owners
from edgek.api.records import records_in
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME_KEYS
from edgek.cluster.store.api import Create, Document, Replace, Scale
from edgek.controllers.admission.steps.autoscaled import why_ignored
from edgek.controllers.lifecycle.namespace import completed
from edgek.errors import AlreadyExists, BadRequest, Conflict, Invalid, NotFound
from edgek.server import statuses
from edgek.server.context import (
    Context,
    admission,
    commit_admitted,
    dry_run,
    fetch,
    key_of,
    kind_of,
    not_found,
    revision_of,
)
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.allocation_wait import addressed
from edgek.server.rest.bodies import ensure_object, read_yaml
from edgek.server.rest.patch import PATCH_ATTEMPTS_MAX
from edgek.server.rest.subresources import replicas_in, scale_document, unknown_in_scale
from edgek.server.rest.write import (
    MANAGERS_MAX,
    as_stored,
    check_identity,
    check_name,
    conflict,
    own_metadata,
)
from edgek.server.routes import ApiRoute
from edgek.server.writers import MANAGER_CHARS_MAX
from edgek.util.classes import frozen
from edgek.util.tasks.timeslice import offload

_REPLICAS = ("f:spec", "f:replicas")


@frozen
class _Options:
    manager: Manager
    force: bool
    dry: bool
    time: str


class _Conflicts(Exception):
    """Other managers own fields that an apply would change. The argument is the Status."""


async def apply(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind, options = kind_of(route), _options(context, route, request)
    doc = ensure_object(await read_yaml(request.body), kind)
    check_name(own_metadata(doc, kind, route.namespace), route)
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = context.store.get(key_of(route))
        if errors := oversized(doc, old):
            raise invalid(doc, errors)
        if old is not None:
            _check_preconditions(doc, old, route)
        elif revision_of(doc) is not None:
            raise not_found(kind, route.name)
        try:
            if old is None:
                return await _create(context, route, doc, options)
            return await _update(context, route, old, doc, options)
        except _Conflicts as conflicts:
            return statuses.reply(conflicts.args[0])
        except Conflict, AlreadyExists:
            continue
        except NotFound:
            if old is None or context.store.get(key_of(route)) is not None:
                raise
    raise conflict(kind, route.name)


async def apply_scale(context: Context, route: ApiRoute, request: Request) -> Reply:
    options, doc = _options(context, route, request), await read_yaml(request.body)
    if not isinstance(doc, dict) or not isinstance(doc.setdefault("metadata", {}), dict):
        raise BadRequest("read body: expected a Scale")
    is_stated = isinstance(doc.get("spec"), dict) and doc["spec"].get("replicas") is not None
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = fetch(context, route)
        _check_preconditions(doc, old, route)
        replicas = replicas_in(doc, old) if is_stated else old["spec"]["replicas"]
        config = {"kind": old["kind"], "metadata": {}}
        config |= {"spec": {"replicas": replicas}} if is_stated else {}
        new = {**old, "spec": {**old["spec"], "replicas": replicas}}
        batch = admission(context)
        if doc.get("kind") != old["kind"]:  # kubectl --subresource sends the whole manifest.
            batch.warnings = unknown_in_scale(doc, scale_document(old), request)
        await batch.admit(new, old, subresource=route.subresource)
        try:
            entries = _entries(_owners(old, config, options), old, new, config, options)
            if not options.dry:
                write = Scale(key_of(route), replicas, None, revision_of(old), "", entries)
                new = dict((await commit_admitted(context, [write]))[0].doc)
        except _Conflicts as conflicts:
            return statuses.reply(conflicts.args[0])
        except Conflict:
            continue
        return Reply.json(scale_document(new), 200, statuses.warning_headers(batch.warnings))
    raise conflict(kind_of(route), route.name)


def _options(context: Context, route: ApiRoute, request: Request) -> _Options:
    name = request.query.get("fieldManager")
    if not name or len(name) > MANAGER_CHARS_MAX or not name.isprintable():
        why = f"expected at most {MANAGER_CHARS_MAX} printable characters"
        why = why if name else "Required value"
        raise BadRequest(f"PatchOptions.meta.k8s.io is invalid: fieldManager: {why}")
    force = (request.query.get("force") or "false").lower() not in ("false", "0")
    manager = Manager(name, APPLY, route.subresource)
    return _Options(manager, force, dry_run(request), times.epoch_to_wire(context.now()))


def _check_preconditions(doc: Document, old: Document, route: ApiRoute) -> None:
    check_identity(doc["metadata"], old, route, kind_of(route))
    if revision_of(doc) not in (None, revision_of(old)):
        raise conflict(kind_of(route), route.name)


async def _create(context: Context, route: ApiRoute, doc: Document, options: _Options) -> Reply:
    batch = admission(context)
    new = await batch.admit(doc, None, apply=True)
    entries = await offload(partial(_entries, {}, None, new, _config(doc), options), doc)
    headers = statuses.warning_headers(batch.warnings)
    if options.dry:
        return Reply.json(_with_entries(new, entries), 201, headers)
    (written,) = await commit_admitted(context, [Create(key_of(route), completed(new), entries)])
    return Reply.json(await addressed(context, written.doc), 201, headers)


async def _update(
    context: Context, route: ApiRoute, old: Document, doc: Document, options: _Options
) -> Reply:
    batch, config = admission(context), _config(doc)
    spec = config.get("spec")
    has_replicas = isinstance(spec, dict) and spec.get("replicas") is not None
    if has_replicas and (warning := why_ignored(batch, key_of(route))):
        batch.warnings += (warning,)
        config["spec"] = {k: v for k, v in config["spec"].items() if k != "replicas"}
    owners = await offload(partial(_owners, old, config, options), old, doc)
    wanted = await offload(partial(_merged, owners, old, config, options), old, doc)
    try:
        admitted = await batch.admit(wanted, old)
    except Invalid:
        # A default may not fit any more, such as a node port after the type has changed.
        plain = await offload(partial(_without_defaults, owners, wanted, config), old, doc)
        try:
            admitted = await batch.admit(plain, old)
        except Invalid:
            admitted = await batch.admit(wanted, old)  # for the errors of what was asked for
    new = as_stored(old, admitted)
    entries = await offload(partial(_entries, owners, old, new, config, options), old, doc)
    headers = statuses.warning_headers(batch.warnings)
    if options.dry:
        return Reply.json(_with_entries(new, entries), 200, headers)
    write = Replace(key_of(route), admitted, revision_of(old), base=old, managed_fields=entries)
    (written,) = await commit_admitted(context, [write])
    return Reply.json(await addressed(context, written.doc), 200, headers)


def _config(doc: Document) -> dict[str, Any]:
    """What a body asks for, without what only edgek sets and an exported manifest brings back."""
    config: dict[str, Any] = tidy(doc)
    meta = config["metadata"]
    if isinstance(annotations := meta.get("annotations"), dict) and annotations:
        ignored = (*HOME_KEYS, ORDER, *records_in(annotations))
        meta["annotations"] = {k: v for k, v in annotations.items() if k not in ignored} or None
    texts, data = config.get("stringData"), config.get("data") or {}
    is_valid = isinstance(texts, dict) and all(isinstance(text, str) for text in texts.values())
    if config["kind"] == "Secret" and is_valid and isinstance(data, dict):  # It is stored as data.
        encoded = {
            k: b64encode(text.encode()).decode() for k, text in config.pop("stringData").items()
        }
        config["data"] = {**data, **encoded}
    return config


def _owners(old: Document, config: Document, options: _Options) -> Owners:
    owners = managers.of(old)
    if owners or not fieldsets.stated(config):  # An empty apply gives no reason to track them.
        return owners
    return handover.first_owners(old, config, options.manager.name)


def _merged(owners: Owners, old: Document, config: Document, options: _Options) -> Document:
    if KINDS.by_name[old["kind"]].scale:  # Omitted replicas keep the scale.
        owners = managers.without(owners, [_REPLICAS])
    doc = managers.merged(owners, tidy(old), config, options.manager)
    return handover.with_last_applied(doc, config, options.manager.name)


def _without_defaults(owners: Owners, doc: Document, config: Document) -> Document:
    owned = managers.owned_by(owners, owners) | fieldsets.stated(config) | {_REPLICAS}
    kept = fieldsets.with_parents(owned)
    return fieldsets.keep(doc, lambda path: path in kept or path[0] == "f:metadata")


def _entries(
    owners: Owners, old: Document | None, new: Document, config: Document, options: _Options
) -> list[dict[str, Any]]:
    """The managedFields after the apply. Raises _Conflicts or BadRequest."""
    after, taken = managers.applied(owners, old, new, config, options.manager, options.time)
    if old is not None and taken and not options.force:
        free = handover.without_conflict(old, options.manager.name)
        if conflicts := {manager: paths - free for manager, paths in taken.items() if paths - free}:
            version = "autoscaling/v1" if options.manager.subresource else new["apiVersion"]
            raise _Conflicts(_status(conflicts, version))
    entries = managers.to_wire(after, new["apiVersion"])
    if len(entries) > max(MANAGERS_MAX, len(owners)):
        hint = "apply under the name of an existing manager"
        raise BadRequest(f"apply object: more than {MANAGERS_MAX} field managers", hint=hint)
    return entries


def _with_entries(doc: Document, entries: list[dict[str, Any]]) -> Document:
    meta = {k: v for k, v in doc["metadata"].items() if k != "managedFields"}
    return {**doc, "metadata": {**meta, "managedFields": entries} if entries else meta}


def _status(conflicts: dict[Manager, set[Path]], api_version: str) -> dict[str, Any]:
    """Kubernetes' answer, word for word: people search for it, and Helm and kubectl show it."""
    lines, causes = [], []
    for manager, paths in sorted(conflicts.items()):
        who = f'"{manager.name}"'
        who += f' with subresource "{manager.subresource}"' if manager.subresource else ""
        who += f" using {api_version}" if manager.operation != APPLY else ""
        fields = [fieldsets.text(path) for path in sorted(paths, key=_members_first)]
        lines += [f"conflicts with {who}:", *(f"- {field}" for field in fields)]
        cause = {"reason": "FieldManagerConflict", "message": f"conflict with {who}"}
        causes += [{**cause, "field": field} for field in fields]
    message = f"Apply failed with {len(causes)} conflicts: " + "\n".join(lines)
    if len(causes) == 1:
        message = f"Apply failed with 1 conflict: {causes[0]['message']}: {causes[0]['field']}"
    return statuses.failure(409, message, reason="Conflict", details={"causes": causes})


def _members_first(path: Path) -> list[tuple[bool, str]]:
    """At each level, Kubernetes lists the fields before the parts of fields."""
    return [(n < len(path) - 1, step) for n, step in enumerate(path)]

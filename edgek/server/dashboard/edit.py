"""Serves the page's YAML editor at edit/PLURAL/NAMESPACE/NAME. A Secret needs `reveal=true`.

GET gives the `text` to edit. POST takes that text as `base` and the user's version as `text`, and
with `dryRun=All` saves nothing. Its answer has one of these forms:

    {errors: [{line, message}]}     The text is refused. Line 0 stands for the whole text.
    {newer: {base, text, diff}}     Somebody else has changed the object by `diff`, so nothing is
                                    saved. `text` has the user's changes on top of the new `base`.
    {diff, warnings}                What was saved, or would be, with the defaults filled in.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api.document import Doc
from edgek.api.patch import editing
from edgek.api.patch.diff import difference
from edgek.api.patch.merge import strategic_merge
from edgek.errors import BadRequest
from edgek.server.context import Context, dry_run, named
from edgek.server.dashboard.caller import Caller, Handle, error_of, path_of
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.bodies import read_fields, read_text
from edgek.server.rest.patch import PATCH_ATTEMPTS_MAX
from edgek.server.rest.write import conflict
from edgek.server.routes import ApiRoute
from edgek.util.safe_text import yaml_text

_THREADS = trio.CapacityLimiter(1)


async def serve(handle: Handle, context: Context, route: ApiRoute, request: Request) -> Reply:
    kind, key = named(route)
    context.require("patch", key)
    if kind.name == "Secret" and not request.query.flag("reveal"):
        raise BadRequest("edit Secret: its text has its values", hint="add reveal=true")
    caller, path = Caller(handle, context, request), path_of(key)
    if request.method == "GET":
        return Reply.json({"text": await _compute(_text, await caller.ask("GET", path))})
    body = await read_fields(request)
    base, text = read_text(body, "base"), read_text(body, "text")
    try:
        for _ in range(PATCH_ATTEMPTS_MAX):
            if answer := await _save(caller, path, base, text):
                return Reply.json(answer)
    except editing.EditRefused as refused:
        return Reply.json({"errors": [{"line": n, "message": m} for n, m in refused.errors]})
    raise conflict(kind, key.name)


async def _save(caller: Caller, path: str, base: str, text: str) -> Doc | None:
    """Returns None if the object or only its status was written meanwhile. Raises EditRefused."""
    live = await caller.ask("GET", path)
    patch, newer = await _compute(_compare, live, base, text)
    if newer:
        return {"newer": newer}
    if not patch:
        return {"diff": [], "warnings": []}
    known = {field: live["metadata"].get(field) for field in ("uid", "resourceVersion")}
    patch["metadata"] = {**patch.get("metadata", {}), **known}
    query = "?dryRun=All" if dry_run(caller.request) else ""
    reply = await caller.send("PATCH", path + query, patch)
    answer = orjson.loads(reply.body)
    if reply.status in (400, 403, 422):
        raise await _compute(editing.refusal, answer, text)
    if answer.get("reason") == "Conflict" and reply.status == 409:
        return None
    if reply.status >= 400:
        raise error_of(answer)
    warnings = (value for name, value in reply.headers if name == "warning")
    return {
        "diff": await _compute(_diff, live, answer),
        "warnings": [orjson.loads(value.removeprefix("299 - ")) for value in warnings],
    }


def _compare(live: Doc, base: str, text: str) -> tuple[Doc, Doc | None]:
    """The user's patch, and the answer if `base` is out of date. Raises EditRefused."""
    before, now = editing.read(base)[0], editing.editable(live)
    if before.get("kind") != live["kind"]:
        raise BadRequest(f"read body: base must be the text of this {live['kind']}")
    patch = editing.patch_of(before, text)
    if base == _text(now) or not difference(before, now, live["kind"]):
        return patch, None
    merged = _ordered(strategic_merge(now, patch, live["kind"]), now)
    return patch, {"base": _text(now), "text": _text(merged), "diff": _diff(before, now)}


def _text(doc: Doc) -> str:
    return yaml_text(editing.editable(doc))


def _diff(old: Doc, new: Doc) -> list[str]:
    """The lines of a unified diff, without its two headers."""
    texts = _text(old).splitlines(), _text(_ordered(new, old)).splitlines()
    return list(difflib.unified_diff(*texts, lineterm=""))[2:]


def _ordered(new: Any, old: Any) -> Any:
    """`new` with its keys in the order of `old`, so that a diff shows only changes."""
    if isinstance(new, dict) and isinstance(old, dict):
        return {key: _ordered(new[key], old.get(key)) for key in old | new if key in new}
    if isinstance(new, list) and isinstance(old, list):
        return [*map(_ordered, new, old, strict=False), *new[len(old) :]]
    return new


async def _compute[T](work: Callable[..., T], *arguments: object) -> T:
    """YAML is too slow for the event loop."""
    return await trio.to_thread.run_sync(partial(work, *arguments), limiter=_THREADS)

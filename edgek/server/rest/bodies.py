"""Decodes a request body from JSON, YAML or protobuf, with a limit on its number of values.

YAML takes about a hundred times as long as JSON, so it is parsed in a thread and is always limited
to the size of one object. edgek's own clients send JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api.machinery.places import NODES_MAX
from edgek.api.registry import Kind
from edgek.errors import BadRequest, TooLarge, Unsupported
from edgek.server.http.messages import Request
from edgek.server.http.negotiate import media_type
from edgek.util import limits as extent

# Not form-urlencoded: a browser sends that across sites without asking.
_JSON_TYPES = frozenset({"", "application/json"})
_YAML_TYPES = frozenset({"application/yaml", "application/x-yaml", "text/yaml"})
_PROTOBUF = "application/vnd.kubernetes.protobuf"
_BRIEF_PROTOBUF_BYTES = 4096  # A longer body is decoded in a thread.
_YAML = trio.CapacityLimiter(1)  # More threads would only compete for the GIL.


async def read_body(
    request: Request, *, many: bool = False, old: Mapping[str, Any] | None = None
) -> Any:
    """The body as a document: one object, or `many`. `old` is the stored object that it updates.

    Raises BadRequest, TooLarge, Unsupported."""
    media = media_type(request)
    if media in _JSON_TYPES:
        return read_json(request.body, many=many)
    if media in _YAML_TYPES:
        return await read_yaml(request.body, many=many)
    if media == _PROTOBUF:
        from edgek.server.rest import protobuf  # Only programs in Go send it.

        if len(request.body) <= _BRIEF_PROTOBUF_BYTES:
            return _bounded(protobuf.read(request.body, old))
        reading = partial(protobuf.read, request.body, old)
        return _bounded(await trio.to_thread.run_sync(reading, limiter=_YAML))
    hint = "send application/json"
    raise Unsupported(f"read body: {media[:80]} is not supported", hint=hint)


def read_json(body: bytes, *, many: bool = False) -> Any:
    """Raises BadRequest, TooLarge."""
    most = NODES_MAX if many else extent.VALUES_MAX
    if extent.is_over(body, most):
        raise TooLarge(f"read body: more than {most} values", hint="send fewer at a time")
    try:
        doc = orjson.loads(body)
    except orjson.JSONDecodeError as error:
        raise BadRequest(f"read body: not JSON: {error}") from None
    return doc if many or extent.is_flat(body) else _bounded(doc)


async def read_yaml(body: bytes, *, many: bool = False) -> Any:
    """One document of YAML (or JSON, which kubectl also sends as YAML). Raises BadRequest,
    TooLarge."""
    if body.lstrip()[:1] in (b"{", b"["):
        with suppress(BadRequest):
            return read_json(body, many=many)
    from edgek.api.files.documents import load_one  # PyYAML is not needed until somebody sends YAML

    loading = partial(load_one, body, nodes_max=extent.VALUES_MAX)
    return _bounded(await trio.to_thread.run_sync(loading, limiter=_YAML))


async def duplicate_keys(request: Request) -> tuple[str, ...]:
    """Returns a warning for each key that the body has twice, as `fieldValidation` asks.

    Raises BadRequest instead if that is Strict."""
    mode, body = request.query.get("fieldValidation"), request.body
    if mode == "Ignore" or media_type(request) == _PROTOBUF or not _may_have_duplicates(body):
        return ()
    from edgek.api.files import documents

    finding = partial(documents.duplicate_keys, body, nodes_max=extent.VALUES_MAX)
    found = await trio.to_thread.run_sync(finding, limiter=_YAML)
    texts = tuple(f"duplicate field at {e.line}:{e.column}: {e.message}" for e in found)
    if texts and mode == "Strict":
        raise BadRequest(f"read body: strict decoding error: {'; '.join(texts[:10])}")
    return texts


def _may_have_duplicates(body: bytes) -> bool:
    """A quick test: JSON that is decoded and encoded again loses a colon with each duplicate."""
    if body.lstrip()[:1] not in (b"{", b"["):
        return b":" in body
    if extent.is_over(body, extent.VALUES_MAX):
        return False  # It will be refused.
    colons = body.count(b":") + body.count(rb"\u003a") + body.count(rb"\u003A")
    try:
        return orjson.dumps(orjson.loads(body)).count(b":") != colons
    except orjson.JSONDecodeError, orjson.JSONEncodeError:
        return True


def _bounded(doc: Any) -> Any:
    """Applies the limits of one object. In a list, admission applies them to each item."""
    if why := extent.excess(doc):
        raise TooLarge(f"read body: {why}")
    return doc


def ensure_object(document: Any, kind: Kind) -> dict[str, Any]:
    """A body that is an object of `kind`. Missing apiVersion and kind are filled in, others are
    refused. Raises BadRequest."""
    if not isinstance(document, dict):
        raise BadRequest("read body: expected one object")
    meta = document.setdefault("metadata", {})
    if not isinstance(meta, dict):
        raise BadRequest("read body: metadata must be an object")
    document.setdefault("apiVersion", kind.api_version)
    document.setdefault("kind", kind.name)
    if (document["apiVersion"], document["kind"]) != (kind.api_version, kind.name):
        raise BadRequest(
            f"read body: the path is for {kind.api_version} {kind.name}, the object says "
            f"{document['apiVersion']} {document['kind']}"
        )
    return document


async def read_fields(request: Request) -> dict[str, Any]:
    if not request.body.strip():
        return {}
    body = await read_body(request)
    if not isinstance(body, dict):
        raise BadRequest("read body: expected an object")
    return body


def read_text(body: dict[str, Any], name: str, default: str | None = None) -> str:
    value = body.get(name, default)
    if not isinstance(value, str):
        raise BadRequest(f"read body: {name} must be a string")
    return value


def read_number(body: dict[str, Any], name: str, default: int) -> int:
    value = body.get(name, default)
    if type(value) is not int:
        raise BadRequest(f"read body: {name} must be an integer")
    return value


def read_flag(body: dict[str, Any], name: str) -> bool:
    value = body.get(name, False)
    if type(value) is not bool:
        raise BadRequest(f"read body: {name} must be true or false")
    return value

"""Converts h11's request head into the Request that handlers get, and builds response heads."""

from __future__ import annotations

import time
from functools import lru_cache
from http import HTTPStatus
from wsgiref.handlers import format_date_time

import h11

from edgek.server.http.messages import Headers, Peer, Query, Request

_PHRASES = {status.value: status.phrase for status in HTTPStatus}
_date = lru_cache(1)(format_date_time)


def request(head: h11.Request, body: bytes, peer: Peer) -> Request:
    """Raises BadRequest for a query that cannot be read."""
    path, _, query = head.target.decode("ascii").partition("?")
    headers: dict[str, str] = {}
    for name, value in head.headers:
        key, text = name.decode("ascii"), value.decode("latin-1")
        headers[key] = f"{headers[key]}, {text}" if key in headers else text
    method = head.method.decode("ascii")
    return Request(method, path, Query.parse(query), headers, body, peer)


@lru_cache(16)  # h11 is slow to check the fields, and a busy server repeats them.
def response(status: int, fields: Headers) -> h11.Response:
    """With the reason phrase, which client libraries show in their exceptions."""
    return h11.Response(status_code=status, headers=list(fields), reason=_PHRASES.get(status, ""))


def declared_length(head: h11.Request) -> int:
    """Bytes of body the client says it sends; 0 when it does not say."""
    for name, value in head.headers:
        if name == b"content-length":
            return int(value)
    return 0


def has_body(head: h11.Request) -> bool:
    return declared_length(head) > 0 or any(n == b"transfer-encoding" for n, _ in head.headers)


def date() -> str:
    """The current time for a Date header (RFC 9110 §5.6.7)."""
    return _date(int(time.time()))

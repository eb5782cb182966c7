"""Converts h11's request head into the Request that handlers get, and builds response heads."""

from __future__ import annotations

import time
from functools import lru_cache
from http import HTTPStatus
from wsgiref.handlers import format_date_time

import h11

from edgek.server.http.messages import Headers, Peer, Query, Reply, Request

_PHRASES = {status.value: status.phrase for status in HTTPStatus}
# Kubernetes uses the phrases from before RFC 9110.
_PHRASES |= {413: "Request Entity Too Large", 422: "Unprocessable Entity"}
_date = lru_cache(1)(format_date_time)


def fields(head: h11.Request) -> dict[str, str]:
    """By lower-case name. h11 has checked them, and has left at most one Content-Length."""
    headers: dict[str, str] = {}
    for name, value in head.headers.raw_items():
        key, text = name.decode("ascii").lower(), value.decode("latin-1")
        headers[key] = f"{headers[key]}, {text}" if key in headers else text
    return headers


def request(head: h11.Request, headers: dict[str, str], body: bytes, peer: Peer) -> Request:
    """Raises BadRequest for a query that cannot be read."""
    path, _, query = head.target.decode("ascii").partition("?")
    return Request(head.method.decode("ascii"), path, Query.parse(query), headers, body, peer)


def response(status: int, content_type: str, headers: Headers) -> h11.Response:
    """With the reason phrase, which client libraries show in their exceptions."""
    own = [("content-type", content_type), ("cache-control", "no-cache, private"), *headers]
    return h11.Response(status_code=status, headers=own, reason=_PHRASES.get(status, ""))


def of_reply(reply: Reply, *, closing: bool) -> bytes:
    """The encoded head of a whole answer. Raises h11.LocalProtocolError for an invalid field."""
    start = _encoded(reply.status, reply.content_type, reply.headers)
    close = "connection: close\r\n" if closing else ""
    return start + f"date: {date()}\r\ncontent-length: {len(reply.body)}\r\n{close}\r\n".encode()


@lru_cache(16)  # h11 is slow to check the fields, and a busy server repeats them.
def _encoded(status: int, content_type: str, headers: Headers) -> bytes:
    checked = response(status, content_type, headers)
    lines = b"".join(b"%b: %b\r\n" % field for field in checked.headers.raw_items())
    return b"HTTP/1.1 %d %b\r\n%b" % (status, checked.reason, lines)


def date() -> str:
    """The current time for a Date header (RFC 9110 §5.6.7)."""
    return _date(int(time.time()))

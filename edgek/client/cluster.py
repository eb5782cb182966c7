"""Untyped requests to edgek's own routes, such as those of the members. They raise Failure."""

from __future__ import annotations

from typing import Any

from edgek.client.http import Client

BASE = "/apis/edgek.dev/v1"


def post(client: Client, path: str, document: dict[str, Any]) -> dict[str, Any]:
    return client.post(f"{BASE}/{path}", document)


def get(client: Client, path: str) -> dict[str, Any]:
    return client.get(f"{BASE}/{path}")

"""Untyped requests to edgek's own routes, such as those of the members. They raise Failure."""

from __future__ import annotations

import json
from typing import Any

from edgek.client.http import Client

BASE = "/apis/edgek.dev/v1"


def post(client: Client, path: str, document: dict[str, Any]) -> dict[str, Any]:
    return client.request("POST", f"{BASE}/{path}", json.dumps(document).encode()).json()


def get(client: Client, path: str) -> dict[str, Any]:
    return client.get(f"{BASE}/{path}")

"""Untyped requests to edgek's own routes, such as those of the members. They raise Failure."""

from __future__ import annotations

from typing import Any

from edgek.client.http import Client

BASE = "/apis/edgek.dev/v1"


def post(client: Client, path: str, document: dict[str, Any]) -> dict[str, Any]:
    return client.post(f"{BASE}/{path}", document)


def probe_paths(client: Client, seconds: float = 45) -> dict[str, dict[str, Any]]:
    """Probe the pods' path to each other member."""
    members = get(client, f"membership?probe={int(min(seconds, 45))}")["members"]
    return {member["name"]: member["podPath"] for member in members if "podPath" in member}


def get(client: Client, path: str) -> dict[str, Any]:
    return client.get(f"{BASE}/{path}")

"""Gives a build the proxy of this host's settings, unless the caller's environment names one."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.errors import Invalid

_NO_PASSWORD = (
    "a Dockerfile's RUN steps do not get http_proxy, because it has a password; if they need the "
    "network and you trust them, export http_proxy and https_proxy, and build again"
)
_DOCKER = "Docker does not use edgek's http_proxy; if the build needs a proxy, set it in Docker"


class BuildProxy(NamedTuple):
    variables: Mapping[str, str] = {}
    flags: tuple[str, ...] = ()
    hint: str = ""  # for a build that fails


def find(tool: str, client: Client) -> BuildProxy:
    from edgek.agent import configload

    if any(os.environ[name] for name in os.environ if name.lower() == "https_proxy"):
        return BuildProxy()
    try:
        proxy = configload.load({}, os.environ).proxy()
    except Invalid as invalid:
        return BuildProxy(
            hint=f"the build had no http_proxy from the settings: {invalid.errors[0]}"
        )
    if proxy is None:
        return BuildProxy()
    if tool == "docker":
        return BuildProxy(hint=_DOCKER)
    with suppress(Failure):  # Not every role may list nodes.
        for node in client.get("/api/v1/nodes")["items"]:
            addresses = (each["address"] for each in node.get("status", {}).get("addresses", ()))
            proxy = proxy.bypassed_by((node["metadata"]["name"], *addresses))
    if proxy.login:
        return BuildProxy(proxy.environment(), ("--http-proxy=false",), _NO_PASSWORD)
    return BuildProxy(proxy.environment())

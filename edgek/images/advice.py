"""Classifies the error of a failed pull and suggests a remedy.

Podman passes on a registry's response only as text, so the text is matched against patterns.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from edgek.api.advice import LOGIN
from edgek.host.runtime import image_names

_DENIED = re.compile(
    r"unauthorized|authentication required|invalid username/password|(?<!permission )denied"
    r"|(?:status ?code|status)\D{0,20}40[13]\b|\b40[13] \(?forbidden",
    re.IGNORECASE,
)
# Go reports a refused tunnel by the words of its status. Podman 5 gives only an error's last part.
_NO_TUNNEL = re.compile(
    "proxyconnect|Proxy Authentication Required|connection refused|no such host|no route to host"
    "|network is unreachable|i/o timeout|server misbehaving|failure in name resolution"
    '|(^|": )(Unauthorized|Forbidden|Unable to connect)$'
)
_UNKNOWN = re.compile(r"manifest unknown|name unknown|(?:artifact|repository) \S* ?not found")
NO_PLATFORM = re.compile("no image found in (image index|manifest list) for architecture")
LIMITED = re.compile(r"toomanyrequests|too many requests|HTTP 429", re.IGNORECASE)
_LACKS_IDS = re.compile("insufficient UIDs or GIDs|lchown .*: invalid argument")
HIGH_IDS = (
    "a file in the image has an owner above 65535, which containers here cannot have; "
    "to give such files to root, see High ids in `edgek help images`"
)
_RESTART = "to /etc/edgek/agent.toml and restart the agent"


def is_refusal(reference: str, error: str) -> bool:
    """Return whether the registry responded and refused the image. Some registries report an image
    as unknown to clients that may not see it."""
    error = _without_name(reference, error)
    if _uses_proxy(reference) and _NO_TUNNEL.search(error):
        return False
    return bool(_DENIED.search(error) or _UNKNOWN.search(error))


def lacks_ids(error: str) -> bool:
    """Return whether Podman could not give one of an image's files its owner."""
    return bool(_LACKS_IDS.search(error))


def facts_of(reference: str, error: str) -> dict[str, str]:
    """Return the facts for the status of a container whose pull has failed with this error."""
    error = _without_name(reference, error)
    if "manifest unknown" in error:
        return {"cause": "UnknownManifest"}
    return {"cause": "RateLimited"} if LIMITED.search(error) else {}


def advice(reference: str, error: str, stored: Iterable[str]) -> str:
    """Return a hint. `error` is "" if no pull was tried, and `stored` names the local images."""
    name = image_names.full(reference)
    registry, stored = name.partition("/")[0], tuple(stored)
    error = _without_name(reference, error)
    if lacks_ids(error):
        return HIGH_IDS
    bring = f"run `edgek image push {reference}` or `edgek image import FILE` on this host"
    ending = image_names.full(image_names.LOCAL + reference).removeprefix("localhost")
    similar = next((n for n in stored if n != name and n.endswith(ending)), None)
    if image_names.is_short(reference) and similar and name not in stored:
        return (
            f"a name without a registry means Docker Hub's; this host has {similar}: write that in "
            f"the manifest, or run `edgek set image KIND/NAME CONTAINER={similar}`"
        )
    if name.startswith(image_names.LOCAL):
        return bring
    no_connection = _NO_TUNNEL.search(error)
    if no_connection and _uses_proxy(reference):
        return (
            "the proxy gave no connection; check http_proxy with its user and password on the "
            "host that pulls, or add the registry to no_proxy"
        )
    if "HTTP response to HTTPS client" in error:
        return f'if you trust the network, add registries_insecure = ["{registry}"] {_RESTART}'
    if "unknown authority" in error:
        return f'add registry_cas = ["{registry}=/path/of/ca.crt"] {_RESTART}'
    if "@" in name:
        bring = "import it under a tag with `edgek image import FILE`, and use that name"
    if name in stored:
        bring = "set imagePullPolicy: IfNotPresent, which runs the copy that is here"
    if LIMITED.search(error):
        login = LOGIN.format(registry).replace("it is private", "an account has a higher limit")
        return f"wait for the rate limit to end; {login}; or {bring}"
    if _DENIED.search(error):
        # Without TLS, a proxy's refusal cannot be told from the registry's.
        proxy = "; if it is public, check http_proxy" if _uses_proxy(reference) else ""
        return f"{LOGIN.format(registry)}{proxy}; if it is your own, {bring}"
    if no_connection:
        return (
            f"check that the host can resolve and reach {registry}; "
            f"if its network needs a proxy, set http_proxy; or {bring}"
        )
    return f"check the name, or {bring}"


def _uses_proxy(reference: str) -> bool:
    from edgek.util.outbound import proxy_for  # An idle agent does not need it.

    host = image_names.full(reference).partition("/")[0].partition(":")[0]
    return proxy_for(host) is not None


def _without_name(reference: str, error: str) -> str:
    """Remove the image's name from the error, because it may contain a word such as "denied"."""
    path = image_names.repository(reference).partition("/")[2]
    return error.replace(f"/{path}", "/")

"""Classifies the error of a failed pull, and makes the steps from those facts.

Podman passes on a registry's response only as text, so the text is matched against patterns.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping

from edgek.api.remedies.steps import Step, Steps, edgek, remedy_of
from edgek.host.runtime import image_names
from edgek.util.classes import evolve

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
CORRECT_NAME = "correct the image's name"
STORE_LOGIN = Step("store a login as", edgek("help", "images"), " shows")
_RESTART = "to /etc/edgek/agent.toml and restart the agent"
_OF_HOST = {  # the problems that are mended on the host that pulls
    "Proxy": "check http_proxy with its user and password, since the proxy gave no connection; "
    "the registry may belong in no_proxy",
    "PlainHttp": f'add registries_insecure = ["{{}}"] {_RESTART}',
    "UnknownCa": f'add registry_cas = ["{{}}=/path/of/ca.crt"] {_RESTART}',
    "Unreachable": "check that the host can resolve and reach {}; if its network needs a proxy, "
    "set http_proxy",
}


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


def diagnosis(reference: str, error: str, stored: Iterable[str] = ()) -> dict[str, str]:
    """Return the facts for `steps`. `error` is "" if no pull was tried, and `stored` names the
    local images."""
    name, stored = image_names.full(reference), tuple(stored)
    error = _without_name(reference, error)
    if lacks_ids(error):
        return {"problem": "HighIds"}
    ending = image_names.full(image_names.LOCAL + reference).removeprefix("localhost")
    similar = next((n for n in stored if n != name and n.endswith(ending)), None)
    if image_names.is_short(reference) and similar and name not in stored:
        return {"problem": "ShortName", "similar": similar}
    if name.startswith(image_names.LOCAL):
        return {"problem": "Missing"}
    no_connection, has_proxy = _NO_TUNNEL.search(error), _uses_proxy(reference)
    problems = {
        "Proxy": no_connection and has_proxy,
        "PlainHttp": "HTTP response to HTTPS client" in error,
        "UnknownCa": "unknown authority" in error,
        "RateLimited": LIMITED.search(error),
        # Without TLS, a proxy's refusal cannot be told from the registry's.
        "DeniedWithProxy" if has_proxy else "Denied": _DENIED.search(error),
        "Unreachable": no_connection,
    }
    problem = next((code for code, is_met in problems.items() if is_met), "Missing")
    return {"problem": problem} | ({"stored": "true"} if name in stored else {})


def is_of_host(reference: str, error: str) -> bool:
    """Return whether the error is mended on the host that has pulled."""
    return diagnosis(reference, error)["problem"] in _OF_HOST


def hint(reference: str, facts: Mapping[str, str]) -> str:
    """Return the steps as text, for the message of a failed pull."""
    return remedy_of(steps(reference, facts, Step))


def steps(
    reference: str,
    facts: Mapping[str, str],
    edit: Callable[[str], Step],
    *,
    host: str = "",
    login: Step = STORE_LOGIN,
    keep: str = "set imagePullPolicy: IfNotPresent",
) -> Steps:
    """Return what helps. `edit` makes the step for a change of what names the image."""
    code, correct = facts["problem"], edit(CORRECT_NAME)
    ways = _without_registry(reference)
    if "stored" in facts:
        ways = (evolve(edit(keep), condition="to run the copy that the host has"),)
    if code in _OF_HOST:
        sentence = _OF_HOST[code].format(image_names.full(reference).partition("/")[0])
        trust = "if you trust the network" if code == "PlainHttp" else ""
        return Step(sentence, host=host, condition=trust), *ways, correct
    match code:
        case "HighIds":
            return (Step(HIGH_IDS),)
        case "ShortName":
            why = "a name without a registry means Docker Hub's"
            return (edit(f"{why}; this host has {facts.get('similar')}, so write that"),)
        case "RateLimited":
            higher = evolve(login, condition="if an account has a higher limit")
            return Step("wait for the rate limit to end"), higher, *ways
        case "Denied" | "DeniedWithProxy":
            private = evolve(login, condition="if it is private")
            if code == "Denied":
                return correct, private, *ways
            proxy = Step("check http_proxy", host=host, condition="if it is public")
            return correct, private, proxy, *ways
    return correct, *ways


def _without_registry(reference: str) -> Steps:
    own, load = "if it is your own", edgek("image", "import", "FILE")
    if "@" in reference or not reference[:1].isalnum():
        return (Step("import it under a tag with", load, ", and use that name", condition=own),)
    return Step("run", edgek("image", "push", reference), condition=own), Step("run", load)


def _uses_proxy(reference: str) -> bool:
    from edgek.util.net.outbound import proxy_for  # An idle agent does not need it.

    host = image_names.full(reference).partition("/")[0].partition(":")[0]
    return proxy_for(host) is not None


def _without_name(reference: str, error: str) -> str:
    """Remove the image's name from the error, because it may contain a word such as "denied"."""
    path = image_names.repository(reference).partition("/")[2]
    return error.replace(f"/{path}", "/")

"""Translates when a Compose service is restarted, and when it counts as healthy.

A service without `restart` that a reboot or edgek interrupts is retried until it has run for ten
minutes, since its peers may come back later. One that ends by itself is Settled with the exit code
0, and otherwise Unsettled. It runs again only in a new pod. A restart pulls no image. With
`restart: "no"`, a service that a reboot interrupts stays down.
"""

from __future__ import annotations

import math
import re

from edgek.api.podspec import options
from edgek.projects.compose.draft import Draft, Node, Unit

_ALIASES = {"false": "no", "none": "no", "any": "always", "unless-stopped": "always"}


def restart_of(draft: Draft, service: Node) -> str:
    """Return the service's restart rule, in the form of the annotation `options.RESTART`."""
    policy = service["deploy"]["restart_policy"]
    at = policy["condition"] if policy else service["restart"]
    word, _, limit = (at.value or "unset").partition(":")
    word = _ALIASES.get(word, word)
    limit = str(policy["max_attempts"].value or limit).lstrip("0")
    rule = f"{word}:{limit}" if word == "on-failure" and limit else word
    if re.fullmatch(options.RESTART_RULE, rule, re.ASCII):
        return rule
    draft.refuse(at, "unknown rule", "write no, always, unless-stopped or on-failure[:N]")
    return "always"


def is_unchecked(service: Node) -> bool:
    """Whether the service switches off its image's health check."""
    check = service["healthcheck"]
    return bool(check["disable"]) or (check["test"].value or [""])[0] == "NONE"


def annotate(draft: Draft, unit: Unit) -> None:
    """Annotate the pod with the service's restart rule and the settings of its health check."""
    if unit.workload["kind"] == "Job":
        return
    unit.annotate(options.RESTART, f"{unit.name}={restart_of(draft, unit.node)}")
    if not is_unchecked(unit.node):
        stated = (unit.node["healthcheck"][key].value or 0 for key in options.CHECK_SETTINGS)
        numbers = ":".join(str(min(max(math.ceil(n), 0), 999_999)) for n in stated)
        unit.annotate(options.HEALTHCHECK, f"{unit.name}={numbers}")

"""Decides whether members that are older than the previous release forbid an upgrade. Pure.

This version exchanges no objects with such a member, so an upgrade would split the cluster. The
input is what `edgek members -o json` prints, in any release. 2026.12.0 states no feature levels.
"""

from __future__ import annotations

import re

from edgek import __version__
from edgek.api.document import Doc
from edgek.api.levels import PREVIOUS_RELEASE
from edgek.client.failure import Failure

# An agent that was stopped is "restarting" for a minute, and then "suspect".
RUNNING_STATES = ("alive", "indirect", "adrift", "unknown")


def number(version: str) -> list[int]:
    return [int(part) for part in re.findall("[0-9]+", version)]


def is_too_old(version: str) -> bool:
    """Return whether that is older than the previous release. The unknown version "" is not."""
    return bool(version) and number(version) < number(PREVIOUS_RELEASE)


def is_this_version_or_newer(version: str) -> bool:
    return number(version) > number(PREVIOUS_RELEASE)


def in_the_way(membership: Doc) -> list[Doc]:
    """Return the other members that are too old, are running, and are not kept out already."""
    members = membership["members"]
    if any(is_this_version_or_newer(member["version"]) for member in members):
        return []  # That member keeps all of them out.
    return [
        member
        for member in members
        if member["name"] != membership["me"]
        and member["state"] in RUNNING_STATES
        and is_too_old(member["version"])
        and member.get("featureLevel", 1) >= membership.get("featureLevelInUse", 1)
    ]


def refuse(membership: Doc) -> None:
    """Raise Failure if a member is in the way of this version."""
    older = in_the_way(membership)
    if not older:
        return
    names = ", ".join(f"{member['name']} ({member['version']})" for member in older)
    stop = "`sudo systemctl stop edgek`"
    if any(member.get("witness") for member in older):
        stop += ", or `docker compose stop` for a witness in a container"
    lines = (
        f"nothing was changed, because edgek {__version__} works beside no member older than "
        f"{PREVIOUS_RELEASE}, and these are running: {names}",
        "There are two ways on:",
        f"1. Upgrade every host to {PREVIOUS_RELEASE} first, with that release's `install` or "
        "`node upgrade`. Then run this command again.",
        f"2. Stop the agents of all hosts first, with {stop}. Then run this version's `install` "
        "on each host, or on one and then `edgek node upgrade` there. Fenced pods then stop. "
        "Other pods keep running. But until every host is upgraded, pods without data may run "
        "twice, and requests between upgraded and stopped hosts fail.",
    )
    raise Failure("\n  ".join(lines))

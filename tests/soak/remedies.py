"""Follows the remedies that `edgek status` prints."""

import re
from typing import Any

from tests.soak import sources
from tests.soak.owner import Owner
from tests.soak.terminal import Status
from tests.soak.waiting import is_rolled_back

COMMAND = re.compile(r"`edgek ([^`]+)`|: edgek ([^`;,()]+)")
PLACEHOLDER = re.compile(r"\b[A-Z]{4,}\b")
# These only show something, excuse an absence, or give up data, a host or a version.
NOT_FOLLOWED = re.compile(
    "why|logs|describe|edit|delete|volume recover|node (remove|failover)|rollout (undo|accept)"
    "|project (history|restore|delete-point)|compose -p [^ ]+ logs|label node|update .* --accept"
)
DISMISSALS = ("dismiss", "project dismiss")


def commands_in(cause: dict[str, Any]) -> list[str]:
    """Return the arguments of the commands that can be run as they are printed."""
    if "--discard-present" in cause["remedy"]:  # Its other commands only prepare that loss.
        return []
    found = COMMAND.findall(f"{cause['remedy']}; {cause['reason']}")
    printed = dict.fromkeys((quoted or bare).strip() for quoted, bare in found)
    complete = (command for command in printed if not PLACEHOLDER.search(command))
    return [command for command in complete if not NOT_FOLLOWED.match(command)]


def is_only_to_wait(status: Status) -> bool:
    """Return whether the one problem is a failed image, which only its publisher can mend."""
    problems = [cause for cause in status.causes if cause["state"] != "Warning"]
    waits = ("wait for a newer image", "stay on this version")
    return len(problems) == 1 and problems[0]["remedy"].startswith(waits)


def follow(owner: Owner, status: Status, *, has_waited: bool) -> bool:
    """Follow a remedy of each problem, and return whether there was any.

    A problem that may pass by itself is left alone until the owner has waited for that."""
    before = len(owner.terminal.commands)
    for cause in status.causes:
        if cause["state"] != "Unsettled":
            continue
        commands = commands_in(cause)
        dismissals = [command for command in commands if command.startswith(DISMISSALS)]
        if is_rolled_back(cause):
            correct_file(owner)
        elif dismissals:
            for command in dismissals:
                owner.must(command)
        elif cause["recurring"]:
            owner.must("dismiss --all")
        elif commands and has_waited:
            owner.edgek(commands[0])
    return len(owner.terminal.commands) > before


def correct_file(owner: Owner) -> None:
    """Apply a corrected template: with the tag that runs, or if it has that, another variable."""
    running = owner.tag_of[owner.live_version()]
    if owner.tag == running:
        owner.setting += 1
        owner.note("restarted")
    owner.tag = running
    owner.note("edited")
    sources.deliver(owner)
    if owner.source == "apply":
        owner.expect("running")

"""Reads facts from the wording of edgek's own messages, where there is nothing else to read.

There are two such cases: 2026.12.6 writes only the text, or an earlier release has stored a text
that is not written anew. These texts must not be reworded. A new fact gets a field, a reason code
or an error type, and nothing here. The functions are pure.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

# The parts of messages that are read here. Most of their writers use them too.
ROLLED_BACK = "an update was rolled back with its data"
RESTORED_FROM = "it was restored from"  # begins the cause of a restore in place of a failover
RECOVERED_FROM = "it was recovered from"  # begins the cause of a loss by `volume recover`
UNDONE = "a person undid the update with its data"
EMPTIED = "most of its data was removed between"  # followed by "TIME and TIME"
FOLDER_MISSING = "is missing, although pods have used it"
NO_FILES = "has no files"
NO_LOGIN = "a client without a pull Secret"
LOG_ENDS = "; the log ends: "
HOST_STARTED = "this host was started anew: its containers do not run yet"


def _capture(pattern: str, text: str) -> str:
    """Return the first group of the pattern's first match, or ""."""
    match = re.search(pattern, text)
    return match[1] if match else ""


# --- texts that 2026.12.6 writes without facts ---------------------------------------------------
# Such a reader can go once the previous release writes its facts too, and no stored text needs it.


def split_hint(message: str) -> tuple[str, str]:
    """Split the text of an error into its message and its hint, which may be empty."""
    text, _, hint = message.partition(" (hint: ")
    return text, hint.removesuffix(")")


def message_and_hint(status: Mapping[str, Any]) -> tuple[str, str]:
    """Return a Status's message and `details.hint`, or else the hint at the end of its message."""
    message = str(status["message"])
    details = status.get("details")
    if isinstance(details, dict) and isinstance(details.get("hint"), str):
        hint = details["hint"]
        return message.removesuffix(f" (hint: {hint})"), hint
    return split_hint(message)


def facts_of_status(status: Mapping[str, Any]) -> dict[str, str]:
    """Return a Status's `details.facts`."""
    details = status.get("details")
    if isinstance(details, dict) and isinstance(details.get("facts"), dict):
        return dict(details["facts"])
    return {}


def blames_role(message: str) -> bool:
    """Return whether a Forbidden is about the user's role, and would not meet an administrator."""
    return bool(re.search(r'forbidden: (User ".*" cannot|.*only a cluster administrator)', message))


def pull_error(message: str) -> str:
    """Return what the registry or Podman has said, from the message of a failed pull."""
    return re.sub(r'^Back-off pulling image "[^"]*":? ?', "", split_hint(message)[0])


def exceeded_storage(message: str) -> str:
    """Return the field of the storage limit that an evicted pod has exceeded, or ""."""
    if message.startswith("Usage of EmptyDir volume"):
        return "sizeLimit"
    return "limits.ephemeral-storage" if "ephemeral" in message and "exceed" in message else ""


def largest_users(message: str) -> tuple[str, list[tuple[str, ...]]]:
    """Split a Node's report of a shortage into its figures and its users. Each of those is its
    text, its kind, namespace and name if it is a pod or a claim, and its amount."""
    figures, _, users = message.partition(". The largest users: ")
    return figures, re.findall(r"((pod|claim) (\S+)/(\S+)|\w[\w ]*) \(([^)]*)\)", users)


def is_disk_failure(refusal: str) -> bool:
    """Return whether a store refuses writes because its disk is read-only or faulty."""
    return any(os.strerror(number) in refusal for number in (errno.EROFS, errno.EIO))


def backup_problem(problem: str) -> tuple[str, str, str]:
    """Split a BackupSchedule's problem into the failure, its advice and restic's own words."""
    text, hint = split_hint(problem)
    text, _, output = text.partition(" (restic: ")
    if found := re.fullmatch(r"(.*the repository .*); ([^;]*)", text):
        text, hint = found[1], hint or found[2]
    return text, hint, output.removesuffix(")")


def is_locked_out(problem: str) -> bool:
    """Return whether a BackupSchedule's problem is another restic's lock."""
    return " is locked by another restic; " in problem


def unsaved_claim(failure: str) -> dict[str, str]:
    """Return `namespace`, `name`, `node` and `error` if a backup has failed to save a claim."""
    pattern = r"(?s)claim (?P<namespace>\S+)/(?P<name>\S+) on node (?P<node>\S+): (?P<error>.*)"
    return found.groupdict() if (found := re.match(pattern, failure)) else {}


def is_full_repository(failure: str) -> bool:
    return "the repository " in failure and failure.endswith((" is full", " is probably full"))


def is_restore(cause: str) -> bool:
    """Return whether a loss's cause is a restore in place of a failover."""
    return cause.startswith(RESTORED_FROM)


_SERVICE = r"(?:service|container) (?P<service>\S+)"
_EXIT = r"exit code (?P<code>\d+)(?:, signal \d+)?"
_LAST_EXIT = rf"last {_EXIT} \((?P<reason>Error|Completed|OOMKilled|no reason)\)"
_DEADLINE = r"a pod missed its deadline of (?P<seconds>\d+)s: "
_FAULTS = {
    "Undone": f"{UNDONE}|its new template was withdrawn",
    "ExitedTwice": f"{_SERVICE} exited soon after a restart, {_LAST_EXIT}",
    "KeptExiting": rf"{_SERVICE} (?:keeps crashing|restarted \d+ times), {_LAST_EXIT}",
    "Exited": rf"{_SERVICE} ended with {_EXIT}(?: \((?P<reason>OOMKilled)\))?",
    "Migration": f"the {_SERVICE}, which it waits for, failed: (?P<text>exit code .*)",
    "Unready": f"{_DEADLINE}{_SERVICE} runs, but is not ready",
    "Stuck": rf"{_DEADLINE}{_SERVICE} is in \w+: (?P<text>.*)",
    "Deadline": f"{_DEADLINE}(?P<text>.*)",
}


def without_log(fault: str) -> str:
    """Return the `fault` of an update's record for an Event, which must not quote a log."""
    return fault.partition(LOG_ENDS)[0]


def facts_of_fault(fault: str) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the facts in the `fault` of an update's record, and the lines of its log."""
    text, _, log = fault.partition(LOG_ENDS)
    lines = tuple(log.split(" | ")) if log else ()
    facts = {"cause": "", "service": _capture(r"^service (\S+) failed: ", text)}
    text = re.sub(r"^(service \S+ failed: )?(on node \S+, )?", "", text)
    for cause, pattern in _FAULTS.items():
        if match := re.match(pattern, text):
            return {**facts, "cause": cause, **match.groupdict("")}, lines
    return {**facts, "text": text}, lines


# --- texts that earlier releases have stored without facts ---------------------------------------
# Records and backups keep them for good. A status keeps them until it is written anew, which may be
# late or never: that of a finished pod, of a host that is away or of a suspended BackupSchedule.


def is_rollback(cause: str) -> bool:
    """Return whether the cause of a claim's loss is the rollback of an update."""
    return cause == ROLLED_BACK


def is_recovery(cause: str) -> bool:
    """Return whether the cause of a claim's loss is that it went on from a snapshot, a replica or a
    backup. The loss of a return to a former volume may begin long before that one's last write."""
    return bool(re.match(f"{RECOVERED_FROM} the copy (snapshot|replica|backup)-", cause))


def emptied_at(cause: str) -> float | None:
    """Return the time of the first copy without the files, if a loss's cause is their removal."""
    if not cause.startswith(EMPTIED):
        return None
    try:
        return datetime.fromisoformat(cause.rpartition(" ")[2]).timestamp()
    except ValueError:
        return None


def is_undone_by_hand(fault: str) -> bool:
    """Return whether a group is rolled back because a person asked for it."""
    return fault == UNDONE


def needs_login(problem: str) -> bool:
    """Return whether the check of a tag failed because it had no pull Secret."""
    return NO_LOGIN in problem


def is_about_volume(warning: str, name: str) -> bool:
    """Return whether one of a backup's `volumeWarnings` is about this volume."""
    return f"volume {name} " in warning


def is_gap_of(problem: str, namespace: str, images: Iterable[str]) -> bool:
    """Return whether what a backup lacks is a volume of the namespace or one of the images."""
    starts = [f"the volume {namespace}/", f"claim {namespace}/"]
    for name in images:
        starts += [f"image {name}: ", f"image {name} on node "]
    return problem.startswith(tuple(starts))


def empty_paths(warnings: Iterable[str]) -> list[str]:
    """Return the empty paths that the warnings of a BackupSchedule without facts name."""
    paths = (_capture(f"^path (.+) {NO_FILES}$", warning) for warning in warnings)
    return list(filter(None, paths))


def volume_problem_reason(problem: str) -> str:
    """Return the reason of a volume's problem that a node reports without `problemReason`."""
    if FOLDER_MISSING in problem:
        return "FolderMissing"
    return "PathDenied" if problem.endswith("Permission denied") else ""


def announced_epochs(message: str) -> dict[str, int]:
    """Return the epoch of each address that a node's condition says it announces."""
    claims = re.findall(r"(\S{1,45}) \(epoch (\d{1,18})\)", message)
    return {address: int(epoch) for address, epoch in claims}


def facts_of_waiting(message: str) -> dict[str, str]:
    """Return the one fact that a new agent needs from the status which its predecessor left."""
    return {"cause": "HostStarted"} if message == HOST_STARTED else {}


def grantable_devices(message: str) -> dict[str, bool]:
    """Map the devices that DevicesAccessible names to whether a grant opens them."""
    pattern = r"the device (.*?), which belongs to \S+ with mode \d+( and cannot be granted)?"
    return {path: not refused for path, refused in re.findall(pattern, message)}


def devices_by_container(message: str) -> dict[str, str]:
    """Split the message of a pod's condition DevicesAccessible into each container's part."""
    parts = (part.removeprefix("container ") for part in message.split("; container "))
    return {part.partition(" ")[0]: f"container {part}" for part in parts}


def unkept_paths(message: str) -> list[str]:
    """Return the paths that ImageVolumesKept names, for a pod without the condition UnkeptPaths."""
    lists = re.findall(r"""writes to ['"](.*?)['"], a VOLUME""", message)
    return [path for paths in lists for path in paths.split(", ")]


# --- ids of causes -----------------------------------------------------------------------------
# All members must compute the same id. A Notifier stores the ids that it has sent, and would
# report a cause whose id changes as resolved, and then as new.

_ID_WORDS = 3


def reason_in_id(reason: str) -> str:
    """Return the first words of a reason, without numbers, generated names and plurals."""
    words = re.split(r"[:;,(]", reason, maxsplit=1)[0].split()
    plain = (w for w in words if w.isalpha() and w not in ("is", "are", "has", "have"))
    return " ".join([word.removesuffix("s") for word in plain][:_ID_WORDS])


def remedy_in_id(remedy: str) -> str:
    """Return a warning's remedy without its numbers."""
    return re.sub(r"(?<!\S)\d\S*", "", remedy)

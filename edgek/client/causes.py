"""Formats the causes and the unsettled objects of the agent's status document."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Any

from edgek.api.answers import messages
from edgek.client import kinds, targets
from edgek.client.failure import one_line
from edgek.util.humanize import ago

Entry = dict[str, Any]
SHOWN_MAX = 25  # causes of one state
AFFECTED_MAX = 4  # objects named for one cause
INDENT = " " * 11
_SPAN = re.compile(r"\dZ to \d")
_POD = re.compile(r"\bPod ([^ /]+/[^ :]+)")


def cause_lines(causes: Sequence[Entry], *, every: bool = False) -> list[str]:
    """A change in progress takes one line. The others add their remedy and what they affect."""
    out = []
    for state, group in groupby(causes, lambda cause: cause["state"]):
        same = list(group)
        shown = same if every else same[:SHOWN_MAX]
        for cause in shown:
            out.append(headline(cause))
            if state != "Settling":
                out += (INDENT + one_line(line) for line in _details(cause, every))
        if len(same) > len(shown):
            out.append(f"{state:<9}  ... and {len(same) - len(shown)} more: edgek status --all")
    return out


def told_of(cause: Entry) -> messages.Message | None:
    """Return the cause's message if it has a next step."""
    told: messages.Message | None = cause.get("advice") or cause.get("message")
    return told if told and told["next"] else None


def message_lines(cause: Entry, *, with_choices: bool = False) -> list[str]:
    """Tell a cause in the words of its Compose project, if the agent has sent those."""
    if "message" not in cause:
        return cause_lines([cause])
    return list(map(one_line, messages.lines(cause["message"], with_choices=with_choices)))


def headline(cause: Entry) -> str:
    state, reason, source = cause["state"], cause["reason"], cause.get("source", cause)
    if not cause["kind"]:  # The client's role does not cover it.
        return f"{state:<9}  {one_line(reason)}"
    if state == "Settling":
        reason = re.sub(rf"{_POD.pattern}: ", "", reason)
    if source["kind"] != cause["kind"]:
        reason = f"{source['kind'].lower()} {source['name']}: {reason}"
    return one_line(f"{state:<9}  {named(cause)}: {reason}{age(cause)}")


def _details(cause: Entry, every: bool) -> Iterator[str]:
    if told := told_of(cause):
        yield from messages.lines(told, subject=named(cause))[1:]
    elif cause.get("remedy"):
        yield f"remedy: {cause['remedy']}"
    elif cause["kind"]:
        yield f"find out more: edgek why {named(cause.get('source', cause))}"
    if cause.get("recurring"):
        yield f"once it is fixed, wait for it to stay quiet, or run: edgek dismiss {named(cause)}"
    if affects := cause.get("affects"):
        shown = affects if every else affects[:AFFECTED_MAX]
        more = f", and {len(affects) - len(shown)} more" if len(affects) > len(shown) else ""
        yield f"affects: {', '.join(map(named, shown))}{more}"


def object_lines(unsettled: Sequence[Entry]) -> list[str]:
    """One line for each object. A pod's problem is shown once, and its owners refer to it."""
    pods = {f"{u['namespace']}/{u['name']}": u["reason"] for u in unsettled if u["kind"] == "Pod"}

    def reason(entry: Entry) -> str:
        text: str = entry["reason"]
        found = _POD.search(text)
        whole = found is not None and text[found.end() :] == f": {pods.get(found[1])}"
        return f"{text[: found.start()]}see {found[0]}" if found is not None and whole else text

    return [one_line(f"{u['state']:<9}  {named(u)}: {reason(u)}{age(u)}") for u in unsettled]


def age(entry: Entry) -> str:
    """How long it has lasted, in brackets. The agent gives 0 if it does not know."""
    if not entry.get("sinceSeconds"):
        return ""
    if _SPAN.search(entry.get("reason") or ""):  # A bare duration would pass for its length.
        return f" (reported {ago(entry['sinceSeconds'])} ago)"
    return f" ({ago(entry['sinceSeconds'])})"


def named(entry: Entry) -> str:
    """The object as a command takes it, such as "deployment.apps/web -n shop"."""
    kind = kinds.named(entry["kind"])
    word = kind.resource if kind is not None else entry["kind"].lower()
    return f"{word}/{entry['name']}{targets.namespace_flag(entry['namespace'])}"

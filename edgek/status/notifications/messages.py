"""The text of a message, and the request that each type of receiver expects.

Causes come from `words.outgoing`. They contain text that users wrote, which reaches no header,
and which no receiver is asked to interpret as markup.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping, Sequence

import orjson

from edgek.api.answers import messages as in_words
from edgek.api.kinds.notifier import NotifierSpec, NtfyReceiver
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.controllers.settled import NAMED_MAX, named
from edgek.status.explain.causes import Cause
from edgek.status.notifications.record import (
    RESOLVED,
    TEST,
    UNSETTLED,
    UPDATED,
    WARNING,
    NotifiedCause,
)
from edgek.util.classes import field, frozen

LISTED_MAX = 20  # Further causes are only counted.
REASON_BYTES_MAX = 1000
# ntfy turns a body of 4096 bytes into an attachment. This leaves room for the last two lines.
LIST_BYTES_MAX = 3600
# Lines are cut to the first of these lengths at which the list fits. At the last, it always does.
LINE_BYTES = (REASON_BYTES_MAX, 300, 160)
_TAGS = {RESOLVED: "white_check_mark", UPDATED: "arrow_up", TEST: "bell"}  # ntfy's icons
_JSON = {"Content-Type": "application/json"}


@frozen(kw_only=True)
class Message:
    id: str  # the same in every retry
    state: str  # UNSETTLED, WARNING, RESOLVED, UPDATED or TEST
    node: str
    at: float
    causes: Sequence[Cause] = ()  # all that there are now, with the warnings
    new: frozenset[str] = frozenset()  # the ids of those that are news
    resolved: Mapping[str, NotifiedCause] = field(factory=dict)
    updated: Sequence[NotifiedCause] = ()  # the projects that have new images

    @property
    def is_reminder(self) -> bool:
        return bool(self.causes) and not (self.new or self.resolved or self.updated)


@frozen
class Post:
    headers: dict[str, str]
    body: bytes


def render(spec: NotifierSpec, message: Message) -> Post:
    """Return the HTTP request for any receiver but e-mail."""
    title, text = title_of(spec, message), text_of(message)
    if spec.ntfy:
        return _ntfy(spec.ntfy, message, title, text)
    if spec.slack:
        # Slack reads <...> as a link or a mention, and decodes only &amp;, &lt; and &gt;.
        escaped = f"{title}\n{text}".replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
        plain = {"mrkdwn": False, "unfurl_links": False, "unfurl_media": False}
        return Post(_JSON, orjson.dumps({"text": escaped, **plain}))
    reasons, warnings = (_entries(message, state) for state in (UNSETTLED, WARNING))
    resolved = [
        {**ObjectKey(*told.key)._asdict(), "id": id_, "reason": _line(told.reason)}
        for id_, told in message.resolved.items()
        if told.key
    ]
    document = {
        "id": message.id,
        "state": message.state,
        "cluster": spec.cluster_name or "",
        "node": message.node,
        "time": times.epoch_to_wire(message.at),
        "title": title,
        "text": text,
        "reminder": message.is_reminder,
        "reasons": reasons[:LISTED_MAX],
        "reasonCount": len(reasons),
        "warnings": warnings[:LISTED_MAX],
        "warningCount": len(warnings),
        "resolved": resolved[:LISTED_MAX],
        "resolvedCount": len(message.resolved),
        **({"updated": [_line(_update(it)) for it in message.updated]} if message.updated else {}),
    }
    return Post(_JSON, orjson.dumps(document))


def _entries(message: Message, state: str) -> list[dict[str, object]]:
    return [
        {
            **cause.key._asdict(),
            "id": cause.id,
            "new": cause.id in message.new,
            "reason": _line(cause.reason),
            "remedy": _line(cause.remedy),
            **({"message": _bounded(told)} if (told := of_project(cause)) else {}),
        }
        for cause in sorted(message.causes, key=lambda cause: cause.id not in message.new)
        if cause.state == state
    ]


def of_project(cause: Cause) -> in_words.Message | None:
    """Return the cause's message if it is about a Compose project."""
    return cause.message if cause.message and cause.message["projects"] else None


def _bounded(parts: Mapping[str, object]) -> dict[str, object]:
    return {
        name: list(map(_line, part)) if isinstance(part, list) else _line(str(part))
        for name, part in parts.items()
        if name != "steps"  # A command that is cut short must not be run.
    }


def title_of(spec: NotifierSpec, message: Message) -> str:
    cluster = f"Cluster {spec.cluster_name}" if spec.cluster_name else "The edgek cluster"
    new = {cause.state for cause in message.causes if cause.id in message.new}
    news = {
        UNSETTLED: "is Unsettled" if new else "is still Unsettled",
        WARNING: "has a warning" if new else "still has a warning",
        RESOLVED: "is no longer Unsettled",
        UPDATED: "has updated images",
        TEST: "sends a test",
    }[WARNING if new == {WARNING} else message.state]
    if message.state == RESOLVED and {told.warning for told in message.resolved.values()} == {True}:
        news = "has no more warnings"
    where = f" in {named('namespace', list(spec.namespaces))}" if spec.namespaces else ""
    return f"{cluster} {news}{where}"


def text_of(message: Message) -> str:
    for size in LINE_BYTES:
        lines = list(_listed(message, size))
        if sum(len(line.encode()) + 1 for line in lines) <= LIST_BYTES_MAX:
            break
    if message.state == TEST:
        lines = ["This Notifier can deliver messages."]
    return "\n".join([*lines, f"Sent by host {message.node}, {times.epoch_to_wire(message.at)}"])


def _listed(message: Message, size: int) -> Iterator[str]:
    """The news comes first. What the receiver already knows has details only in a reminder."""
    details = size > LINE_BYTES[-1]
    new = [cause for cause in message.causes if cause.id in message.new]
    known = [cause for cause in message.causes if cause.id not in message.new]
    resolved = _resolved(message)
    sections = {
        "New:": [_item(cause, size, details) for cause in new],
        "Updated:": [f"- {_line(_update(told, 'project'), size)}" for told in message.updated],
        "Resolved:": [f"- {_line(text, size)}" for text in resolved if text],
        "Still open:": [_item(cause, size, details and message.is_reminder) for cause in known],
    }
    shown = 0
    for heading, items in sections.items():
        if items := items[: LISTED_MAX - shown]:
            shown += len(items)
            yield from (heading, *items)
    if more := len(message.causes) + len(resolved) + len(message.updated) - shown:
        yield f"- and {more} more; see edgek status"


def _resolved(message: Message) -> list[str]:
    """Several causes can read the same. Their sentence is resolved once, with the last of them."""
    said = {cause.message["happened"] for cause in message.causes if cause.message}
    texts = []
    for told in message.resolved.values():
        if not told.happened:
            texts.append(str(told))
        elif told.happened not in said:
            said.add(told.happened)
            texts.append(told.happened)
    return texts


def _update(told: NotifiedCause, noun: str = "namespace") -> str:
    return f"{noun} {ObjectKey(*told.key).namespace}: {told.reason}" if told.key else "a project"


def _item(cause: Cause, size: int, details: bool) -> str:
    mark = "warning: " if cause.state == WARNING else ""
    if told := of_project(cause):
        first, *rest = in_words.lines(told)
        shown = (f"- {mark}{first}", *(f"  {line}" for line in rest if details))
        return "\n".join(_line(line, size) for line in shown)
    lines = [f"- {_line(f'{cause.key}: {mark}{cause.reason}', size)}"]
    if details and cause.message:
        subject = " ".join(command("why", cause.key).words[2:])
        _, *rest = in_words.lines(cause.message, subject=subject)
        lines += (f"  {_line(line, size)}" for line in rest)
    if details and cause.affects:
        names = ", ".join(map(str, cause.affects[:NAMED_MAX]))
        if len(cause.affects) > NAMED_MAX:
            names += f" and {len(cause.affects) - NAMED_MAX} more"
        lines.append(f"  Affects: {_line(names, size)}")
    return "\n".join(lines)


def _line(text: str, size: int = REASON_BYTES_MAX) -> str:
    """Return one bounded line, so that a reason cannot pose as another one."""
    data = "".join(c if c.isprintable() else " " for c in text[: size + 1]).encode()
    cut = data[:size].decode(errors="ignore")
    return f"{cut}..." if len(data) > size else cut


def is_plain(title: str) -> bool:
    """Whether a header can carry it as it is. ntfy and mail programs decode RFC 2047 there."""
    return bool(re.fullmatch(r"[\w ,.-]*", title, re.ASCII))


def _ntfy(receiver: NtfyReceiver, message: Message, title: str, text: str) -> Post:
    if not is_plain(title):
        title = f"=?UTF-8?B?{base64.b64encode(title.encode()).decode()}?="
    urgent = message.state == UNSETTLED and (message.new or message.is_reminder)
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "X-Title": title,
        "X-Priority": str(receiver.priority or 4) if urgent else "3",
        "X-Tags": _TAGS.get(message.state, "warning"),
    }
    return Post(headers, text.encode())

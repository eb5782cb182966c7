"""Shows a timeline as text, in the reader's local time."""

from __future__ import annotations

import re
import shlex
import textwrap
from datetime import date, datetime

from edgek.api.answers.timeline import Entry, Missing, NextStep, Timeline
from edgek.client.failure import one_line
from edgek.util.humanize import counted

_DAY = "%a %d %b %Y"
_UTC_TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")
_INDENT = 2


def lines(timeline: Timeline, *, width: int | None = None, names_start: bool = False) -> list[str]:
    """Return the entries, what is missing, the state now and the next step.

    Lines are wrapped at `width`. With `names_start`, a start on another day than today is said."""
    today = _local(timeline["now"]).date()
    entries = timeline["entries"]
    story = _entries(entries, today, width)
    if entries and names_start and _local(timeline["since"]).date() != today:
        story.insert(0, f"Since {_time(timeline['since'], today)}:")
        if _local(entries[0]["time"]).date() == today:
            story.insert(1, f"{today:{_DAY}}")
    out = []
    if not entries:
        known = " that is known here" if timeline["missing"] else ""
        out.append(f"Nothing{known} has happened since {_time(timeline['since'], today)}.")
    if count := timeline["leftOut"]:
        lesser = counted(count, "older or less important line")
        out.append(f"Left out: {lesser}. `edgek events` has more, with the same --since and -A.")
    out += (_missing(part, today) for part in timeline["missing"])
    out.append(_state(timeline, today))
    story += (row for line in out for row in _wrapped(line, _INDENT, width))
    return story + (_next(timeline["next"], today, width) if timeline["next"] else [])


def _wrapped(text: str, indent: int, width: int | None) -> list[str]:
    """No word is broken, so that names can be copied."""
    if width is None:
        return [one_line(text)]
    return textwrap.wrap(
        one_line(text),
        width,
        subsequent_indent=" " * min(indent, width // 2),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _entries(entries: list[Entry], today: date, width: int | None) -> list[str]:
    """A line names the day wherever it changes, and at the start unless it is today."""
    host_width = max((len(entry["host"]) for entry in entries), default=0) or 1
    out, day = [], today
    for entry in entries:
        at = _local(entry["time"])
        if at.date() != day:
            day = at.date()
            out.append(f"{day:{_DAY}}")
        head = f"{at:%H:%M}  {entry['host'] or '-':<{host_width}}  "
        out += _wrapped(head + _sentence(entry, day), len(head), width)
    return out


def _sentence(entry: Entry, day: date) -> str:
    text, again = entry["text"], entry["count"] - 1
    if again:
        text += ", and once again" if again == 1 else f", and again {again:,} times"
    if entry["end"] and (end := _time(entry["end"], day)) != _time(entry["time"], day):
        text += f" at {end}" if again == 1 else f" until {end}"
    return f'{text}: "{entry["quote"]}"' if entry["quote"] else f"{text}."


def _missing(part: Missing, today: date) -> str:
    ends = (("from", part["start"]), ("until", part["end"]))
    span = " ".join(f"{word} {_time(at, today)}" for word, at in ends if at)
    return f"Missing: {part['text']}{f' ({span})' if span else ''}."


def _state(timeline: Timeline, today: date) -> str:
    if timeline["state"] == "Deleted":
        return "It does not exist now."
    who = "It" if timeline["subject"]["kind"] else "The cluster"
    state = f"{who} is {timeline['state']} now"
    reason = _UTC_TIME.sub(lambda found: _time_in_text(found[0], today), timeline["reason"])
    return f"{state}: {reason}" if reason else f"{state}."


def _time_in_text(text: str, today: date) -> str:
    try:
        return _time(text, today)
    except ValueError, OverflowError:  # A reason can quote a container's output.
        return text


def _next(step: NextStep, today: date, width: int | None) -> list[str]:
    """The command stays on one line, so that it can be copied."""
    at = f" at {_time(step['time'], today)}" if step["time"] else ""
    head, note = one_line(f"Next: {shlex.join(step['command'])}"), one_line(f"# {step['text']}{at}")
    whole = f"{head}   {note}"
    return [whole] if width is None or len(whole) <= width else [head, " " * _INDENT + note]


def _time(text: str, day: date) -> str:
    at = _local(text)
    return f"{at:%H:%M}" if at.date() == day else f"{at:%a %d %b %H:%M}"


def _local(text: str) -> datetime:
    return datetime.fromisoformat(text).astimezone()

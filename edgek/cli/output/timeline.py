"""Shows a timeline as text, in the reader's local time."""

from __future__ import annotations

import shlex
from datetime import date, datetime

from edgek.api.answers.timeline import Entry, Missing, NextStep, Timeline
from edgek.client.failure import one_line
from edgek.util.humanize import counted

_DAY = "%a %d %b %Y"


def lines(timeline: Timeline) -> list[str]:
    """Return the entries, what is missing, the state now and the next step."""
    today = _local(timeline["now"]).date()
    entries = timeline["entries"]
    out = _entries(entries, today)
    if not entries:
        known = " that is known here" if timeline["missing"] else ""
        out.append(f"Nothing{known} has happened since {_time(timeline['since'], today)}.")
    if count := timeline["leftOut"]:
        lesser = counted(count, "older or less important line")
        out.append(f"Left out: {lesser}. `edgek events` has more, with the same --since and -A.")
    out += (_missing(part, today) for part in timeline["missing"])
    out.append(_state(timeline))
    if step := timeline["next"]:
        out.append(_next(step, today))
    return [one_line(line) for line in out]


def _entries(entries: list[Entry], today: date) -> list[str]:
    """A line names the day wherever it changes, and at the start unless it is today."""
    width = max((len(entry["host"]) for entry in entries), default=0) or 1
    out, day = [], today
    for entry in entries:
        at = _local(entry["time"])
        if at.date() != day:
            day = at.date()
            out.append(f"{day:{_DAY}}")
        out.append(f"{at:%H:%M}  {entry['host'] or '-':<{width}}  {_sentence(entry, day)}")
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


def _state(timeline: Timeline) -> str:
    if timeline["state"] == "Deleted":
        return "It does not exist now."
    who = "It" if timeline["subject"]["kind"] else "The cluster"
    state = f"{who} is {timeline['state']} now"
    return f"{state}: {timeline['reason']}" if timeline["reason"] else f"{state}."


def _next(step: NextStep, today: date) -> str:
    at = f" at {_time(step['time'], today)}" if step["time"] else ""
    return f"Next: {shlex.join(step['command'])}   # {step['text']}{at}"


def _time(text: str, day: date) -> str:
    at = _local(text)
    return f"{at:%H:%M}" if at.date() == day else f"{at:%a %d %b %H:%M}"


def _local(text: str) -> datetime:
    return datetime.fromisoformat(text).astimezone()

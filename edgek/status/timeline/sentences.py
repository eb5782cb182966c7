"""Words one occurrence. A sentence has no time of day and no full stop."""

from __future__ import annotations

from edgek.api import event_facts as facts
from edgek.api.parsed_texts import split_hint
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.util.humanize import abridged

MESSAGE_CHARS_MAX = 200
CHAIN_CHARS_MAX = 100
BATCH = ("Job", "CronJob")
ROLLED_BACK = "rolled-back"  # an ACTION that no Event has: `rollbacks.py` works it out
_KNOWN_BY_NAME = ("Deployment", "StatefulSet", "DaemonSet")
_OF_HOST = {
    facts.DISK_HAS_ROOM: "The disk has room again",
    facts.MEMORY_SHORT: "The host became short of memory",
    facts.MEMORY_IS_LEFT: "The host has enough memory again",
    facts.DRAINED: "The host is drained",
}
_GONE = {
    facts.SHUT_DOWN: "The host was shut down",
    facts.PART_TIME: "The part-time host went silent",
}
_WHY_MOVED = {
    facts.SILENT: " because its host went silent",
    facts.SHUT_DOWN: " because its host was shut down",
    facts.PART_TIME: " because its host went silent",
    facts.DRAIN: " for a drain",
    facts.REBALANCE: " to spread the load",
    facts.EVICTION: " after an eviction",
}


def name_of(subject: Subject, *, with_namespace: bool) -> str:
    name = subject.name
    if with_namespace and subject.namespace:
        name = f"{subject.namespace}/{name}"
    return name if subject.kind in _KNOWN_BY_NAME else f"{subject.kind} {name}"


def of(it: Occurrence, *, with_namespace: bool) -> str:
    """An Event that lacks its facts, or has an unknown reason, is told by its message."""
    if it.about.kind == "Node":
        return _of_host(it) or _message(it)
    name = name_of(it.owner, with_namespace=with_namespace)
    if it.reason == facts.CHANGED:
        return _change(it, name_of(it.about, with_namespace=with_namespace))
    if outcome := it.facts.get(facts.OUTCOME):
        job = f"A run of {name}" if it.owner.kind == "CronJob" else name
        return f"{job} succeeded" if outcome == facts.SUCCEEDED else f"{job} failed: {_message(it)}"
    pod = f"A pod of {name}" if it.owner.kind in BATCH else name
    return (it.about.kind == "Pod" and _of_pod(it, pod)) or f"{name}: {_message(it)}"


def of_return(start: Occurrence) -> str:
    """Word the end of an absence, during which the host or its agent has started."""
    what = "a boot" if start.reason == facts.BOOTED else "a restart of its agent"
    return f"The host is back, after {what}{_unclean(start)}"


def span(seconds: float) -> str:
    """Return a text such as "3 s", "5 min" or "2 h"."""
    for unit, size_s in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * size_s or seconds == size_s != 86400:
            return f"{seconds / size_s:,.0f} {unit}"
    return f"{seconds:.0f} s"


def number(it: Occurrence, fact: str) -> int | None:
    try:
        return round(float(it.facts[fact]))
    except KeyError, ValueError, OverflowError:
        return None


def _message(it: Occurrence) -> str:
    """A remedy is left out, since it may be outdated. `edgek why` has those that hold now."""
    text, remedy = split_hint(it.message or it.reason)
    if it.reason == "PullFailed" or (it.reason == "Failed" and remedy):
        text = _ends_of_chain(text)
    return abridged(text, MESSAGE_CHARS_MAX).rstrip(". \n")


def _ends_of_chain(text: str) -> str:
    """Shorten a pull's chain of errors. Its first part says what failed, and the last two why."""
    parts = text.split(": ")
    if len(text) <= CHAIN_CHARS_MAX or len(parts) <= 3:
        return text
    return ": ".join((parts[0], *parts[-2:]))


def _of_pod(it: Occurrence, name: str) -> str:
    match it.reason:
        case facts.EXITED if facts.EXIT_CODE in it.facts:
            container = it.facts.get(facts.CONTAINER, it.owner.name)
            if container != it.owner.name:
                name += f" (container {container})"
            if it.facts.get(facts.OOM) == facts.TRUE:
                return f"{name} ran out of memory and was killed"
            if it.facts.get(facts.CAUSE) == facts.PROBE:
                return f"{name} was stopped because its probe failed"
            return f"{name} exited with code {it.facts[facts.EXIT_CODE]}"
        case facts.MOVED if facts.TO_HOST in it.facts and facts.FROM_HOST in it.facts:
            way = f"from {it.facts[facts.FROM_HOST]} to {it.facts[facts.TO_HOST]}"
            why = _WHY_MOVED.get(it.facts.get(facts.CAUSE, ""), "")
            took_s = number(it, facts.READY_AFTER_S)
            ready = "" if took_s is None else f", and was ready after {span(max(took_s, 1))}"
            return f"{name} moved {way}{why}{ready}"
        case facts.EVICTED if it.facts.get(facts.CAUSE) == facts.DRAIN:
            return f"{name} was evicted for a drain"
        case facts.EVICTED:
            return f"{name} was evicted: {_message(it)}"
        case facts.TAINT_EVICTED:
            return f"{name} was evicted from a host that is away or tainted"
        case facts.PREEMPTED:  # Its message names the other pod.
            return f"{name} had to make room for a pod of higher priority"
    return ""


def _change(it: Occurrence, name: str) -> str:
    source, via = it.facts.get(facts.SOURCE, ""), it.facts.get(facts.VIA)
    who = it.facts.get(facts.USER) or "Someone"
    if source:
        who = f"The file {source}" if via == facts.FILE else source
    action = it.facts.get(facts.ACTION, facts.UPDATED)
    if action not in (facts.UPDATED, ROLLED_BACK):
        return f"{who} {action} {name}"
    done = []
    if image := it.facts.get(facts.IMAGE):
        back = f"rolled back {name} to the image {image}"
        done.append(back if action == ROLLED_BACK else f"changed the image of {name} to {image}")
    if replicas := it.facts.get(facts.REPLICAS):
        old = f" from {it.facts[facts.OLD_REPLICAS]}" if facts.OLD_REPLICAS in it.facts else ""
        done.append(f"scaled {'it' if done else name}{old} to {replicas}")
    if fields := it.facts.get(facts.FIELDS):
        done.append(f"changed its {fields}" if done else f"changed {fields} of {name}")
    return abridged(f"{who} {', and '.join(done) or f'changed {name}'}", 2 * MESSAGE_CHARS_MAX)


def _going(it: Occurrence) -> str:
    """A reporter that was not running or was cut off may have missed a shutdown."""
    cause = it.facts.get(facts.CAUSE, "")
    gone = _GONE.get(cause, "The host went silent")
    if facts.UNSEEN in it.facts:
        return f"{gone}, perhaps earlier"
    if cause == facts.PART_TIME and facts.CUT_OFF not in it.facts:
        return f"{gone}, without a shutdown"
    return gone


def _of_host(it: Occurrence) -> str:
    user = it.facts.get(facts.USER)
    match it.reason:
        case facts.HOST_GONE:
            return _going(it)
        case facts.HOST_BACK:
            return "The host is back"
        case facts.BOOTED:
            return f"The host booted{_unclean(it) or ' after a shutdown'}"
        case facts.AGENT_STARTED:
            return f"The agent started{_unclean(it)}"
        case facts.CLOCK_JUMPED:
            step_s = number(it, facts.STEP_S) or 0
            way = "went back" if step_s < 0 else "jumped ahead"
            return f"The host's clock {way} by {span(abs(step_s))}"
        case facts.DISK_FULL:  # Only its message says which disk it is, and how full.
            return f"Disk space ran short: {_message(it)}"
        case facts.DRAINING:
            return f"{user} began to drain the host" if user else "A drain of the host began"
        case facts.CORDONED | facts.UNCORDONED:
            done = "cordoned" if it.reason == facts.CORDONED else "uncordoned"
            return f"{user} {done} the host" if user else f"The host was {done}"
        case facts.CHANGED:
            return _change(it, "the host")
    return _OF_HOST.get(it.reason, "")


def _unclean(start: Occurrence) -> str:
    if start.facts.get(facts.CLEAN) != facts.FALSE:
        return ""
    is_boot = start.reason == facts.BOOTED
    return ". It had lost power or crashed" if is_boot else ". It had crashed or been killed"

"""Formats the agent's status document for `edgek status`.

Compose projects and their causes come first, then the state and the other causes, and then the
agent's parts. A part has one line, and each problem adds a line. A part with only Routine lines
is shown with -v. Unknown parts are printed generically.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

from edgek.cli.output import project_page
from edgek.client.causes import SHOWN_MAX, cause_lines, named, object_lines
from edgek.util.humanize import binary_size, counted, first_few
from edgek.util.routine import Routine, routine

Part = Any
HEAD_WIDTH = 12
CLOCK_BEHIND_S = 60  # Smaller differences are normal.
_SHOWN = (
    "node",
    "version",
    "settled",
    "unsettled",
    "unsettledCount",
    "causes",
    "projects",
    "cache",
    "featureLevel",
)
_HEADS = {"api": "API", "dns": "DNS", "partTime": "Part-time"}
_NOUNS = {"Unsettled": "problem", "Warning": "warning", "Settling": "change"}


def lines(
    report: dict[str, Any], *, every: bool = False, verbose: bool = False, width: int | None = None
) -> list[str]:
    """`every` leaves out no cause or object. Otherwise the line of a change is cut to `width`.
    `verbose` adds the healthy parts and the counters."""
    version = f" (edgek {report['version']})" if report.get("version") else ""
    projects = report.get("projects")
    above = [cause for cause in report["causes"] if projects and "message" in cause]
    below = [cause for cause in report["causes"] if not (above and "message" in cause)]
    out = [*project_page.of_all(projects, above, every=every), ""] if projects else []
    where = "below"
    if above:
        where = "above and below" if below or _idle(report.get("filedrop")) else "above"
    out += [_row("node", f"{report['node']}{version}"), _row("state", _state(report, where))]
    causes = cause_lines(below, every=every)
    parts = [
        row
        for name, part in report.items()
        if name not in _SHOWN
        for row in _part_rows(name, part, verbose=verbose)
    ]
    if causes:
        out += ["", *(line if every else _fitted(line, width) for line in causes)]
    out += ["", *parts] if causes and parts else parts
    unsettled = report["unsettled"]
    if unsettled and every:
        out += ["", *object_lines(unsettled)]
        if left := report["unsettledCount"] - len(unsettled):
            out.append(f"... and {left} more")
    return out


def _part_rows(name: str, part: Part, *, verbose: bool) -> list[str]:
    text, *more = _PARTS.get(name, _plain)(part)
    if not verbose:
        more = [line for line in more if not isinstance(line, Routine)]
        if isinstance(text, Routine) and not more:
            return []
    return [_row(name, text), *(" " * HEAD_WIDTH + " " + line for line in more)]


def _state(report: dict[str, Any], where: str) -> str:
    settled, count = report["settled"], report["unsettledCount"]
    states = Counter(cause["state"] for cause in report["causes"])
    parts = [
        counted(n, _NOUNS.get(state, "cause")) + (" in progress" if state == "Settling" else "")
        for state, n in states.items()
    ]
    parts += [counted(count, "object")] if count and not states else []
    subjects = {(cause["kind"], cause["name"]) for cause in report["causes"]}
    is_counted = ("Node", report["node"]) in subjects  # Such a file makes its Node Unsettled.
    if not is_counted and (idle := _idle(report.get("filedrop"))):
        parts.append(f"{counted(idle, 'file')} not applied")
    listed = " and ".join(filter(None, (", ".join(parts[:-1]), *parts[-1:])))
    reason = f"{listed}, listed {where}" if listed else settled.get("reason")
    return ": ".join(filter(None, (settled["state"], reason)))


def _fitted(line: str, width: int | None) -> str:
    if width is None or len(line) <= width or not line.startswith("Settling"):
        return line
    return f"{line[: width - 3]}..."


def _row(name: str, text: str) -> str:
    head = _HEADS.get(name) or _spaced(name).capitalize()
    return f"{head + ':':<{HEAD_WIDTH}} {text}".rstrip()


# --- parts: the line, and more lines for what is not well -------------------------------------


_SHORTAGES = ("disk", "room", "memory", "pids")  # The causes have their messages.


def _health(part: Part) -> list[str]:
    bad = [
        f"{name}: {h.get('reason') or 'unhealthy'}"
        + ("" if name in _SHORTAGES else f": {h.get('message', '')}")
        for name, h in part.items()
        if not h.get("ok")
    ]
    if not bad:
        return [Routine("all checks pass on this host") if part else "nothing reported yet"]
    # A remedy gets a line of its own, so that it can be copied.
    return "\n".join(bad).replace(" To fix it, run: ", " To fix it, run:\n  ").splitlines()


def _data(part: Part) -> list[str]:
    bare = part["unscheduled"]
    faults = [f"{bare} without scheduled backups"] if bare else []
    if part.get("failingSchedules"):
        faults.append("a scheduled backup has not succeeded")
    saved = ", and ".join(faults) or "all with scheduled backups"
    if unsaved := part.get("notYetSaved"):
        saved += f", {unsaved} in no backup yet"
    step = "see `edgek data -A`"
    if bare:
        step = "see `edgek protect`" if part.get("mayProtect", True) else "ask an administrator"
    return [f"{counted(part['places'], 'place')}, {saved}; {step}"]


def _part_time(part: Part) -> list[str]:
    verb, pronoun = ("is", "it") if len(part["off"]) == 1 else ("are", "them")
    states = [f"{', '.join(part['off'])} {verb} off"] if part["off"] else []
    if part.get("unknown"):
        states.append(f"no answer yet from {', '.join(part['unknown'])}")
    text = "; ".join(states) or "all are on"
    projects = sorted({f"project {it['project']}" for it in part["waiting"] if it["project"]})
    titles = [*projects, *(named(it) for it in part["waiting"] if not it["project"])]
    if titles:
        text += f"; waiting for {pronoun}: {', '.join(titles[:SHOWN_MAX])}"
    if len(titles) > SHOWN_MAX:
        text += f", and {len(titles) - SHOWN_MAX} more"
    return [text]


def _probation(part: Part) -> list[str]:
    return [f"the update of {name} has not passed yet" for name in part]


def _role(part: Part) -> list[str]:
    if part != "witness":
        return _plain(part)
    return ["witness: stores objects and votes, but runs no pods, Services or DNS"]


def _store(part: Part) -> list[str]:
    commits = counted(part.get("commitsToday", 0), "commit")
    report = (
        f"{counted(part.get('objects', 0), 'object')}, "
        f"{binary_size(part.get('bytesWrittenToday', 0))} written today in {commits}, "
        f"{binary_size(part.get('mapBytesUsed', 0))} used"
    )
    out: list[str] = [Routine(report)]
    if part.get("readOnlyReason"):
        out.append(f"read-only: {part['readOnlyReason']}")
    behind_s = part.get("clockBehindS", 0)
    if behind_s > CLOCK_BEHIND_S:
        out.append(
            f"the system clock is {behind_s} s behind the last write; new writes are still "
            "ordered correctly, but ages are wrong until the clock catches up"
        )
    return out


def _runtime(part: Part) -> list[str]:
    podman = f"Podman {part['version']}" if part.get("version") else "Podman"
    if not part.get("ready"):
        out = [f"{podman} is unavailable: {part.get('message') or 'not checked yet'}"]
    else:
        enforced = part.get("limitsEnforced") or ()
        limits = f", {', '.join(enforced)} limits enforced" if enforced else ""
        out = [Routine(f"{podman}, {counted(part.get('pods', 0), 'pod')}{limits}")]
        if missing := [name for name in ("cpu", "memory") if name not in enforced]:
            out.append(f"{' and '.join(missing)} limits are not enforced (see `edgek doctor`)")
    if part.get("quarantinedCount"):
        known = ", ".join(part.get("quarantined") or ())
        out.append(
            f"{counted(part['quarantinedCount'], 'pod')} quarantined (not in the store): {known}"
        )
    if part.get("foreignContainers"):
        out.append(f"{counted(part['foreignContainers'], 'container')} not managed by edgek")
    return out


def _network(part: Part) -> list[str]:
    ports = f"{counted(part.get('ports', 0), 'Service port')} programmed"
    out = [f"{ports}, an update is pending" if part.get("pending") else Routine(ports)]
    if part.get("error"):
        out.append(f"the kernel rejected the rules: {part['error']}")
    if part.get("ipv4Only"):
        out.append(f"IPv4 only: {part['ipv4Only']}")
    out += part.get("contested") or ()
    out += part.get("shadowed") or ()
    out += part.get("peers") or ()
    if part.get("encrypted"):
        hosts = part["encrypted"]
        out.append(Routine(f"packets to pods on {hosts} hosts are encrypted (WireGuard)"))
    out += part.get("plain") or ()
    out += [Routine(f"announces {address}") for address in part.get("announced") or ()]
    out += [
        f"another firewall's rule drops pod traffic: {f}" for f in part.get("foreignDrops") or ()
    ]
    return out


def _dns(part: Part) -> list[str]:
    forward = part.get("forward") or {}
    queries = part.get("queries", 0)
    answered = "1 query" if queries == 1 else f"{queries} queries"
    servers = [server.removesuffix(":53") for server in forward.get("upstreams") or ()]
    if not servers:
        return [f"{answered}; only cluster names resolve, because there is no upstream nameserver"]
    out: list[str] = [Routine(f"{answered}; external names are forwarded to {', '.join(servers)}")]
    if forward.get("failed"):
        out.append(f"{forward['failed']} of {forward['asked']} forwarded queries got no answer")
    return out


def _cluster(part: Part) -> list[str]:
    members, live, suspects = _members(part)
    if members <= 1 and "replication" not in part:
        out = ["single node (to add a host, run edgek node add USER@HOST)"]
    elif suspects:  # Their stores may lack changes that count as sent.
        verb = "is" if len(suspects) == 1 else "are"
        names = first_few(suspects[:SHOWN_MAX], len(suspects))
        out = [f"{live} of {counted(members, 'member')} live, {names} {verb} suspect"]
    else:
        step = _sync_state(part.get("replication") or {}, is_cut_off=live == 1 < members)
        out = [f"{live} of {counted(members, 'member')} live, {step}"]
    problem = (part.get("listener") or {}).get("problem")
    return [*out, *([problem] if problem else []), *_peer_troubles(part.get("replication") or {})]


def _members(part: Part) -> tuple[int, int, list[str]]:
    """Return the number of members, that of the live ones, and the names of the suspects."""
    states = part.get("hosts")
    if not states:  # The agent of 2026.12.6 sends only gossip's counts.
        counts = (part.get("gossip") or {}).get("counts") or {}
        return max(counts.get("members", 1), part.get("members", 1)), counts.get("live", 1), []
    live = sum(state in ("alive", "restarting") for state in states.values())
    return len(states), live, [name for name, state in states.items() if state == "suspect"]


def _pressure(part: Part) -> list[str]:
    """The nodes that are low on disk space, and what happens to their pods."""
    return [f"{node}: {text}" for node, text in sorted(part.items())]


def _fencing(part: Part) -> list[str]:
    if part.get("problem"):
        return [f"not running: {part['problem']}"]
    voters, pods = part.get("voters") or [], part.get("pods") or []
    held = sum(1 for p in pods if p.get("token"))
    out = [f"voters {', '.join(voters) or 'not known yet'}"]
    if part.get("changing"):
        out[0] += f", changing to {', '.join(part.get('joining') or ()) or 'another list'}"
    if pods:
        out[0] += f"; leases held for {held} of {counted(len(pods), 'pod')}"
        if part.get("advice"):
            out.append(part["advice"])
        if not part.get("fencerUp"):
            out.append(
                "the fencer does not respond: fenced pods cannot start, and running ones stop"
            )
    out[0] = routine(out[0], when=bool(voters) and not part.get("changing"))
    return [*out, *(f"{p['identity']}: {p['words']}" for p in pods if not p.get("token"))]


def _sync_state(part: Part, *, is_cut_off: bool) -> str:
    if part.get("reseedingFrom"):
        return f"the store is being rebuilt from {part['reseedingFrom']}"
    if part.get("behind"):
        return f"{counted(part['behind'], 'change')} still to receive"
    if part.get("lagging"):
        return f"{counted(part['lagging'], 'change')} still to send"
    if part.get("differing"):
        return f"the stores differ in {counted(part['differing'], 'object')}"
    if is_cut_off:
        return "no other store to compare with"
    if silent := sum(not peer.get("connected") for peer in part.get("peers") or ()):
        return f"no connection to {counted(silent, 'store')}"
    return "all stores in sync"


def _peer_troubles(part: Part) -> list[str]:
    out = [
        f"{p['name']}: {p.get('error') or 'not connected yet'}"
        for p in part.get("peers") or ()
        if not p.get("connected")
    ]
    if part.get("aside"):
        out.append(f"{counted(part['aside'], 'change')} not merged: see edgek conflicts")
    return out


def _controllers(part: Part) -> list[str]:
    troubled = [line for name, c in part.items() for line in _trouble(name, c)]
    done = sum(c.get("reconciles", 0) for c in part.values())
    return [Routine(f"{len(part)} running, {done} reconciles"), *troubled]


def _trouble(name: str, part: Part) -> list[str]:
    queue = part.get("queue") or {}
    text = [f"{counted(queue['failing'], 'object')} failing"] if queue.get("failing") else []
    text += ["queue is full"] if queue.get("overflowed") else []
    if part.get("bugs"):
        text.append(f"{counted(part['bugs'], 'internal error')}, see the log")
    for field in ("poison", "flapping"):
        if part.get(field):
            text.append(f"{field}: {_value(field, part[field])}")
    return [f"{name}: {', '.join(text)}"] if text else []


def _api(part: Part) -> list[str]:
    open_now, asked = part.get("connections", 0), part.get("requests", 0)
    report: str = Routine(f"{counted(open_now, 'connection')}, {counted(asked, 'request')}")
    for field, text in (("refused", "refused"), ("evicted", "evicted"), ("timeouts", "timed out")):
        if part.get(field):
            report += f", {part[field]} {text}"
    return [report]


def _filedrop(part: Part) -> list[str]:
    files = part if isinstance(part, list) else []
    noted = [f for f in files if f.get("message")]
    objects = sum(f.get("objects") or 0 for f in files)
    well = len(files) - sum(f.get("state") != "Applied" for f in noted)
    more = [_of_file(f.get("file") or "the directory", f["message"]) for f in noted]
    return [Routine(f"{counted(well, 'file')} applied, {counted(objects, 'object')}"), *more]


def _idle(part: Part) -> int:
    """How many files of the manifests directory were refused, or wait."""
    files = part if isinstance(part, list) else []
    well = ("Applied", "Removed")
    return sum(
        bool(f.get("file") and f.get("message")) and f.get("state") not in well for f in files
    )


def _of_file(name: str, message: str) -> str:
    """A message with a place ("web.yaml:4:8: ...") names its file itself."""
    return message if message.startswith(f"{name}:") else f"{name}: {message}"


def _plain(part: Part) -> list[str]:
    if isinstance(part, dict):
        return [", ".join(f"{_spaced(k)} {_value(k, v)}" for k, v in part.items())]
    return [_value("", part)]


_PARTS: dict[str, Callable[[Part], list[str]]] = {
    "partTime": _part_time,
    "probation": _probation,
    "data": _data,
    "health": _health,
    "store": _store,
    "runtime": _runtime,
    "network": _network,
    "dns": _dns,
    "cluster": _cluster,
    "pressure": _pressure,
    "role": _role,
    "fencing": _fencing,
    "controllers": _controllers,
    "api": _api,
    "filedrop": _filedrop,
}


def _value(name: str, value: Any) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int) and "bytes" in name.lower():
        return binary_size(value)
    if isinstance(value, dict):
        return ", ".join(f"{k} {_value(k, v)}" for k, v in value.items()) or "none"
    if isinstance(value, list):
        return ", ".join(_value(name, v) for v in value) or "none"
    return str(value) if value not in ("", None) else "none"


def _spaced(name: str) -> str:
    """ "bytesWrittenToday" -> "bytes written today"."""
    return "".join(f" {c.lower()}" if c.isupper() else c.replace("_", " ") for c in name).strip()

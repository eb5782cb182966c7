"""Restarts a workload when a ConfigMap or Secret that it uses has changed.

Objects are compared with the record (`api/stored/restarts.py`) and never with the pods. A change is
therefore one new revision, also if that revision is rolled back.

An object that is created again, or an optional one that appears, is a change. A deletion is none,
and other changes wait while a required object is missing. Metadata, imagePullSecrets and a change
that comes together with the policy cause no restart.

Reloader's `auto: "false"` exempts a workload from a policy. In its lists of names, `.*` is a
wildcard among the objects in use, and any other regular expression matches all of those. A plain
name counts even if the workload does not use that object.

Source: the annotation reference of Stakater's Reloader.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from fnmatch import fnmatchcase

import orjson
from attrs import asdict, evolve

from edgek.api.meta import ObjectKey, StrMap
from edgek.api.podspec import references
from edgek.api.stored.restarts import PREFIX, RELOADER, Restarts, restarts_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.naming import short_hash, template_hash
from edgek.controllers.runtime.types import Notice, Result
from edgek.controllers.runtime.writes import edit, with_annotations

QUIET_S = 2.0  # Changes that follow each other within this time make one rollout.
WAIT_MAX_S = 30.0  # Changes that never pause delay it no longer than this.
_TRUE = ("true", "True", "TRUE", "t", "T", "1")  # as Go parses a boolean


def reconcile(
    workload: Workload, snapshot: Snapshot, now: float, node: str, roll: Callable[[], Result]
) -> Result:
    """Record changes of the watched objects, and restart the pods once the changes pause. With
    nothing to record, call `roll`, which is the rest of the workload's controller."""
    if workload.metadata.deletion_timestamp:
        return roll()
    old = restarts_of(workload)
    versions, changed = compare(workload, old, snapshot)
    template = template_hash(workload.template()) if versions else ""
    edited = bool(template) and old.template not in ("", template)
    pending = short_hash(template, sorted(versions.items()), length=10) if changed or edited else ""
    first = old.first if old.pending else now
    last = old.last if pending == old.pending else now
    # A time in the future comes from another clock, and is not waited for.
    wait_s = min(last + QUIET_S, first + WAIT_MAX_S) - now if pending else 0.0
    notices: tuple[Notice, ...] = ()
    if 0 < wait_s <= QUIET_S + 0.001:
        if pending == old.pending:
            result = Result() if edited else roll()  # A new template waits for its configuration.
            return evolve(result, requeue_after_s=min(wait_s, result.requeue_after_s or wait_s))
        new = evolve(old, pending=pending, first=first, last=last)
    else:
        new = evolve(old, versions=versions, template=template, pending="", first=0.0, last=0.0)
        if changed:
            new = evolve(new, count=old.count + 1, stamp=short_hash(old.count, pending, length=10))
            message = f"Restarting the pods for a change of {' and '.join(changed)}"
            notices = (Notice(workload, "Normal", "ConfigChanged", message),)
    if new == old:
        return roll()
    text = orjson.dumps(asdict(evolve(new, serial=old.serial + 1))).decode()
    noted = with_annotations(workload, {PREFIX + short_hash(node, length=10): text})
    return Result(edit(workload, noted), notices)


def compare(
    workload: Workload, old: Restarts, snapshot: Snapshot
) -> tuple[dict[str, str], list[str]]:
    """Return the versions of the watched objects, and the names of those that need a restart."""
    refs = tuple(references.of_pod(workload.template().spec))
    namespace = workload.key.namespace
    used = {ObjectKey(ref.kind, namespace, ref.name) for ref in refs}
    needed = {ObjectKey(ref.kind, namespace, ref.name) for ref in refs if not ref.source.optional}
    can_start = all(map(snapshot.find, needed))
    versions = {}
    changed = []
    for key in _watched(workload, used, snapshot):
        name = f"{key.kind} {key.name}"
        obj = snapshot.find(key)
        version = f"{obj.metadata.uid}/{obj.metadata.generation}" if obj else ""
        before = old.versions.get(name, version)
        versions[name] = version if obj and (can_start or not before) else before
        # No pod runs without an object that it needs, so that object's creation restarts none.
        if versions[name] != before and (before or key in used - needed):
            changed.append(name)
    return versions, changed


def _watched(workload: Workload, used: set[ObjectKey], snapshot: Snapshot) -> list[ObjectKey]:
    """Return the ConfigMaps and Secrets whose change restarts the workload."""
    settings = {**workload.template().metadata.annotations, **workload.metadata.annotations}
    policy = policy_for(workload, "restart_on_change", snapshot)
    by_default = "true" if policy and policy.spec.restart_on_change else ""
    watched = []
    for kind in ("ConfigMap", "Secret"):
        own = f"{kind.lower()}.{RELOADER}"
        auto = [settings[key] for key in (f"{RELOADER}auto", f"{own}auto") if settings.get(key)]
        patterns = [_wildcards(entry) for entry in _entries(settings, f"{own}reload")]
        named = {ObjectKey(kind, workload.key.namespace, p) for p in patterns if "*" not in p}
        excluded = _entries(settings, f"{kind.lower()}s.exclude.{RELOADER}reload")
        for key in sorted(key for key in used | named if key.kind == kind):
            obj = snapshot.find(key)
            marks = obj.metadata.annotations if obj else {}
            asked = (
                any(value in _TRUE for value in auto or (by_default,))
                or any(fnmatchcase(key.name, pattern) for pattern in patterns)
                or settings.get(f"{RELOADER}search") == marks.get(f"{RELOADER}match") == "true"
            )
            if asked and key.name not in excluded and marks.get(f"{RELOADER}ignore") != "true":
                watched.append(key)
    return watched


def _entries(annotations: StrMap, key: str) -> list[str]:
    """Split an annotation's value at commas and spaces."""
    return annotations.get(key, "").replace(",", " ").split()


def _wildcards(pattern: str) -> str:
    """Turn one of Reloader's regular expressions into a glob pattern.

    A regular expression could stall the agent, so any but the simplest matches every name."""
    plain = pattern.replace(".*", "*")
    return plain if re.fullmatch(r"[\w.-]*", pattern.replace(".*", "")) else "*"

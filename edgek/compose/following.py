"""Translates the key `update` of `x-edgek`, and the labels with which Watchtower spares a service.

Source: "Container selection" in Watchtower's documentation.
"""

from __future__ import annotations

from edgek.api.kinds.workloadpolicy import APPLY, PIN, RESTORE, TELL
from edgek.api.machinery.fields import did_you_mean
from edgek.api.offers import SPARED
from edgek.compose.draft import Draft, Node, Unit
from edgek.document import Doc

ENABLE = "com.centurylinklabs.watchtower.enable"
MONITOR_ONLY = "com.centurylinklabs.watchtower.monitor-only"
PROBATION = "1m"
_KEYS = ("follow", "schedule", "timeZone", "minAge", "probation")
_FOLLOW = {"false": PIN, "tell": TELL, "apply": APPLY}  # The most cautious one is first.


def extend(draft: Draft) -> None:
    """Change the project's policy, or give each service its own if they differ. Of services in one
    pod, the most cautious decides."""
    order, pods = [*_FOLLOW.values()], dict[str, Doc]()
    for unit in draft.units.values():
        own = _own(draft, unit)
        if unit.workload["kind"] != "Job":
            both = (pods.get(unit.owner, own), own)
            pods[unit.owner] = min(both, key=lambda it: order.index(it["images"]["follow"]))
    if not (first := next((it for it in pods.values() if "rollback" in it), None)):
        return
    if (found := draft.objects.get(("WorkloadPolicy", "images"))) is None:
        draft.refuse(draft.root, "`update` in x-edgek needs feature level 4", "upgrade every host")
    elif all(each == first for each in pods.values()):
        found[0]["spec"] |= first
    else:
        del found[0]["spec"]["images"]
        for unit in (draft.units[key] for key in pods):
            spec = {"targets": {"selector": {"matchLabels": dict(unit.selector)}}, **pods[unit.key]}
            name = f"{unit.name}-images"
            draft.add("edgek.dev/v1", "WorkloadPolicy", name, unit.node, unit.name, spec=spec)


def _own(draft: Draft, unit: Unit) -> Doc:
    own = _given(draft, unit.node["x-edgek"]["update"])
    given = _given(draft, draft.root["x-edgek"]["update"]) | own
    follow = _FOLLOW.get(str(given["follow"].value).lower()) if "follow" in given else None
    if given and follow is None:
        at = given.get("follow", next(iter(given.values())))
        missing = "add `follow: tell` or `follow: apply`"
        draft.refuse(at, "expected tell, apply or false" if "follow" in given else missing)
    spared = "`update: false`" if follow == PIN else ""
    if "follow" not in own and _label(unit, MONITOR_ONLY) in ("true", "t", "1"):
        follow, spared = TELL if follow == APPLY else follow, "Watchtower's label monitor-only=true"
    if "follow" not in own and _label(unit, ENABLE) in ("false", "f", "0"):
        follow, spared = PIN, "Watchtower's label enable=false"
    if spared and ("WorkloadPolicy", "images") in draft.objects:
        unit.workload["metadata"].setdefault("annotations", {})[SPARED] = spared
    if follow in (None, PIN):
        return {"images": {"follow": PIN}}
    images, rollback = Doc(follow=follow), Doc(probation=PROBATION, data=RESTORE)
    for key in (key for key in _KEYS[1:] if key in given):
        draft.put(rollback if key == "probation" else images, key, given[key])
    return {"images": images, "rollback": rollback}


def _given(draft: Draft, at: Node) -> dict[str, Node]:
    if not isinstance(at.value, dict):
        return {} if at.value is None else {"follow": at}
    for key, each in at.items():
        if key not in _KEYS:
            draft.refuse(each, "unknown key", did_you_mean(key, _KEYS) or ", ".join(_KEYS))
    return {key: each for key, each in at.items() if key in _KEYS}


def _label(unit: Unit, key: str) -> str:
    return str(unit.node["labels"][key].value).strip(" \"'").lower()

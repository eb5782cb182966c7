"""Translates the key `update` of `x-edgek`, and the labels with which Watchtower spares a service.

Source: "Container selection" in Watchtower's documentation.
"""

from __future__ import annotations

import math

from edgek.api.document import Doc
from edgek.api.kinds.workloadpolicy import APPLY, PIN, RESTORE, TELL
from edgek.api.machinery.fields import did_you_mean
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.projects.compose.reading import forms

ENABLE = "com.centurylinklabs.watchtower.enable"
MONITOR_ONLY = "com.centurylinklabs.watchtower.monitor-only"
PROBATION = "1m"
DEADLINE_S_MAX = 7 * 86400
_KEYS = ("follow", "schedule", "timeZone", "minAge", "probation", "deadline")
_FOLLOW = {"false": PIN, "tell": TELL, "apply": APPLY}  # The most cautious one is first.


def extend(draft: Draft) -> None:
    """Write the settings for image updates into the project's WorkloadPolicy, or into a policy for
    each pod if they differ. Of the services in one pod, the most cautious decides."""
    order = list(_FOLLOW.values())
    specs: dict[str, Doc] = {}
    for unit in draft.units.values():
        own = _policy_fields(draft, unit)
        if unit.workload["kind"] != "Job":
            both = (specs.get(unit.owner, own), own)
            specs[unit.owner] = min(both, key=lambda spec: order.index(spec["images"]["follow"]))
    first = next((spec for spec in specs.values() if "rollback" in spec), None)
    if first is None:
        return
    project_policy = draft.objects["WorkloadPolicy", "images"][0]["spec"]
    if all(other == first for other in specs.values()):
        project_policy |= first
    else:
        del project_policy["images"]
        for key, fields in specs.items():
            unit = draft.units[key]
            draft.workload_policy(unit, "images", unit.node, **fields)


def _policy_fields(draft: Draft, unit: Unit) -> Doc:
    """Return the WorkloadPolicy fields for one service's image updates. If the service opts out of
    updates, annotate its workload with the reason."""
    own = _update_settings(draft, unit.node["x-edgek"]["update"])
    given = _update_settings(draft, draft.root["x-edgek"]["update"]) | own
    if "deadline" in given:
        _set_deadline(draft, unit, given.pop("deadline"))
    follow = _FOLLOW.get(str(given["follow"].value).lower()) if "follow" in given else None
    if given and follow is None:
        at = given.get("follow", next(iter(given.values())))
        missing = "add `follow: tell` or `follow: apply`"
        draft.refuse(at, "expected tell, apply or false" if "follow" in given else missing)
    spared = "`update: false`" if follow == PIN else ""
    if "follow" not in own and _label(unit, MONITOR_ONLY) in ("true", "t", "1"):
        if follow == APPLY:
            follow = TELL
        spared = "Watchtower's label monitor-only=true"
    if "follow" not in own and _label(unit, ENABLE) in ("false", "f", "0"):
        follow = PIN
        spared = "Watchtower's label enable=false"
    if spared:
        from edgek.api.stored.offers import SPARED  # Its import would slow every apply down.

        unit.workload["metadata"].setdefault("annotations", {})[SPARED] = spared
    if follow in (None, PIN):
        return {"images": {"follow": PIN}}
    images = Doc(follow=follow)
    rollback = Doc(probation=PROBATION, data=RESTORE)
    for key in _KEYS:
        if key != "follow" and key in given:
            draft.put(rollback if key == "probation" else images, key, given[key])
    return {"images": images, "rollback": rollback}


def _set_deadline(draft: Draft, unit: Unit, at: Node) -> None:
    """Give the service's Deployment this progress deadline, which a probation uses. Of the services
    in one pod, the slowest decides."""
    try:
        seconds = math.ceil(forms.seconds(at.value))
    except ValueError:
        seconds = 0
    if not 0 < seconds <= DEADLINE_S_MAX:
        draft.refuse(at, "expected a duration between 1s and 168h, such as 30m")
    elif unit.workload["kind"] == "Deployment":
        spec = unit.workload["spec"]
        longest = max(seconds, spec.get("progressDeadlineSeconds", 0))
        draft.put(spec, "progressDeadlineSeconds", at, longest)


def _update_settings(draft: Draft, at: Node) -> dict[str, Node]:
    """Return the settings under `update`, and refuse unknown keys. A scalar means `follow`."""
    if not isinstance(at.value, dict):
        return {} if at.value is None else {"follow": at}
    for key, setting in at.items():
        if key not in _KEYS:
            draft.refuse(setting, "unknown key", did_you_mean(key, _KEYS) or ", ".join(_KEYS))
    return {key: setting for key, setting in at.items() if key in _KEYS}


def _label(unit: Unit, key: str) -> str:
    """Return the value of a service's label in lower case, without quotes around it."""
    return str(unit.node["labels"][key].value).strip(" \"'").lower()

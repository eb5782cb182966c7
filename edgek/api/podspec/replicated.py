"""The rules shared by kinds that keep a number of copies of a pod template running.

The spec of such a kind has `replicas`, `min_ready_seconds`, `selector` and `template`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from attrs import evolve

from edgek.api.machinery.rules import Findings, labels, selector, show
from edgek.api.meta import IntOrString, LabelSelector, StrMap
from edgek.api.podspec import defaults
from edgek.api.podspec.validation import pod_template
from edgek.api.selectors import matches

REPLICAS_MAX = 10_000  # far more than edge hosts can run, so a higher number is a mistake


def default(obj: Any) -> Any:
    return evolve(obj, spec=evolve(obj.spec, template=defaults.template(obj.spec.template)))


def validate(found: Findings, obj: Any) -> None:
    spec = obj.spec
    found.at_least("spec.replicas", spec.replicas, 0, REPLICAS_MAX)
    found.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    template_selector(found, spec.selector, spec.template.metadata.labels)
    pod_template(found, "spec.template", spec.template)


def validate_update(found: Findings, old: Any, new: Any) -> None:
    hint = "delete the object and create it again"
    found.unchanged("spec.selector", old.spec.selector, new.spec.selector, hint)


def keeps_selector(old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
    return bool(old.get("spec", {}).get("selector") == new["spec"]["selector"])


def template_selector(
    found: Findings, value: LabelSelector | StrMap | None, template_labels: StrMap
) -> None:
    """Checks that spec.selector is well formed, is not empty and matches the template."""
    before = len(found.errors)
    if value is None:
        hint = _selector_hint(template_labels)
        found.bad("spec.selector", "required field is missing", hint, "FieldValueRequired")
    elif value in (LabelSelector(), {}):
        message = "expected a selector that is not empty: it would own every pod"
        found.bad("spec.selector", message, _selector_hint(template_labels))
    elif isinstance(value, LabelSelector):
        selector(found, "spec.selector", value)
    else:
        labels(found, "spec.selector", value)
    if len(found.errors) == before and not matches(value, template_labels):
        found.bad(
            "spec.template.metadata.labels",
            "must match spec.selector, or the workload would not own its pods",
        )


def _selector_hint(template_labels: StrMap) -> str:
    """A ReplicationController, whose selector has another form, lacks one only without labels."""
    if not template_labels:
        return "give the pods a label in spec.template.metadata.labels, and select it here"
    return f"write `selector: {{matchLabels: {json.dumps(dict(template_labels))}}}` under spec"


def count_or_percent(found: Findings, at: str, value: IntOrString | None) -> int | None:
    """Returns the number, or None if it is unset or was reported as invalid."""
    if isinstance(value, str):
        if re.fullmatch(r"[0-9]{1,6}%", value) is None:
            found.bad(at, f"expected a number or a percentage such as 25%, got {show(value)}")
            return None
        return int(value[:-1])
    found.at_least(at, value, 0)
    return value

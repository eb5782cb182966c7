"""Passes the objects of a restore through the admission chain.

A refused object is left out, with two exceptions. A claim or a Service that is only refused its
size or its address is still restored, because pods would then start on an empty volume or be out of
reach. And a Namespace always comes back, because its claims need it.
"""

from __future__ import annotations

import trio
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest, View, field_errors
from edgek.controllers.admission.steps import (
    feature_level,
    records,
    restore_points,
    service_addresses,
)
from edgek.errors import EdgekError
from edgek.storage.backup.plan import Plan, leave_out

# A Job's records say that it has finished, so they stay.
_SKIPPED = (chain.resource_quota, records.keep, restore_points.protect, chain.collect_warnings)
# These refusals pass when the cluster changes, so they end the restore before it has any effect.
_FATAL = (feature_level.check, chain.namespace_lifecycle)
_ADVISORY = {
    "Namespace": chain.validate,
    "PersistentVolumeClaim": chain.limit_range,
    "Service": service_addresses.check,
}


async def check(plan: Plan, view: View, config: Config) -> None:
    """Admit each object of the plan, and take the refused objects out of it. `view` must have the
    plan's Namespaces. Raises the error of a step in _FATAL."""
    refused = set[ObjectKey]()
    for number, write in enumerate(plan.writes):
        await trio.lowlevel.checkpoint()
        key = write.key
        doc = write.doc
        request = AdmissionRequest(doc, None, view, config, was_stored=True)
        for step in (step for step in chain.STEPS if step not in _SKIPPED):
            try:
                request = step(request)
            except EdgekError as error:
                if step in _FATAL:
                    raise
                first = field_errors(error)[0]
                why = ": ".join(filter(None, (first.path, first.message)))
                if step is not _ADVISORY.get(key.kind):
                    refused.add(key)
                    plan.warnings.append(f"{key} is refused, and is not restored: {why}")
                    break
                structure_lenient(request.doc)
                plan.warnings.append(f"{key} is restored, but {why}")
        else:  # Validation drops the status and the time of creation.
            meta = {**doc["metadata"], **request.doc["metadata"]}
            plan.writes[number] = evolve(write, doc={**doc, **request.doc, "metadata": meta})
    leave_out(plan, refused)

"""Numbers new Jobs, because creation times in whole seconds do not tell their order."""

from __future__ import annotations

from edgek.api.kinds.job import ORDER, Job, order_in
from edgek.controllers.admission.request import AdmissionRequest


def record(request: AdmissionRequest) -> AdmissionRequest:
    """A new Job follows those before it, even if it is a copy. An update keeps the number."""
    stated = request.doc["metadata"].get("annotations") or {}
    old = request.old
    number = _next(request) if old is None else order_in(old["metadata"].get("annotations"))
    wanted = {key: value for key, value in stated.items() if key != ORDER}
    if number:
        wanted[ORDER] = str(number)
    return request if wanted == stated else request.annotated(wanted)


def _next(request: AdmissionRequest) -> int:
    """Count on from the Jobs of this commit or, since kubectl sends each alone, the namespace."""
    admitted = (doc for key, doc in request.tally.admitted.items() if key.kind == Job.KIND)
    earlier = [doc["metadata"].get("annotations") for doc in admitted]
    if not earlier:
        jobs = request.view.list(Job, request.key.namespace)
        earlier = [job.metadata.annotations for job in jobs if not job.status.completion_time]
    return max(map(order_in, earlier), default=-1) + 1

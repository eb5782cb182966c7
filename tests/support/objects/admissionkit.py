"""Runs one admission step on a document."""

from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.admission.steps import service_addresses
from edgek.errors import Invalid


def address_errors(bench, doc, old):
    """The errors of the Service address step, each as "path: message"."""
    try:
        service_addresses.check(AdmissionRequest(doc, old, bench.snapshot, bench.config))
    except Invalid as error:
        return [str(e) for e in error.errors]
    return []

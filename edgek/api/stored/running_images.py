"""The images that a workload runs. After a rollback or a restore, its spec may name others.

Every view of a workload's images asks here, unless it shows those of the pods themselves.
`get -o yaml` prints the spec, and so shows the images that were applied.
"""

from __future__ import annotations

from edgek.api import records
from edgek.api.codec import structure_lenient
from edgek.api.document import Document
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload


def of(doc: Document) -> dict[str, str]:
    """Return the images that run in place of those in the spec, by their containers' names."""
    # A CronJob's template of a Job has no kind, and may lack metadata.
    if "kind" not in doc or not records.records_in(doc["metadata"].get("annotations")):
        return {}
    workload = structure_lenient(doc)
    return of_workload(workload) if isinstance(workload, Workload) else {}


def of_workload(workload: Workload) -> dict[str, str]:
    """Return the same for a decoded workload."""
    named = {each.name: each.image for each in workload.template().spec.every_container}
    running = as_run(workload).template().spec.every_container
    return {each.name: each.image or "" for each in running if each.image != named.get(each.name)}


def containers(doc: Document) -> list[Document]:
    """Return the containers of the workload's spec, each with the image that it runs."""
    images = of(doc)
    named = doc.get("spec", {}).get("template", {}).get("spec", {}).get("containers", ())
    return [{**each, "image": images.get(each["name"], each.get("image", ""))} for each in named]

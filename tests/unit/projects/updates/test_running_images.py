"""After a rollback, the views show the image that runs, and not the one in the spec."""

import pytest

from edgek.api.codec import unstructure
from edgek.api.stored import running_images
from edgek.status.printers import tables
from edgek.status.printers.describe_pods import Page, pod_template
from edgek.status.reports import newer_images
from tests.unit.projects.updates.versions import VersionedProject, service


@pytest.mark.parametrize("is_edited_again", [False, True])
def test_the_views_follow_an_update_and_its_rollback(is_edited_again):
    site = VersionedProject()
    (column,) = (each for each in tables.TEMPLATE if each.name == "Images")
    site.up(service("web", 2, "b"))
    assert column.cell(unstructure(site.deployment("web")), 0) == "web:2"
    site.fail()
    if is_edited_again:
        site.up(service("web", 2, "c"))

    doc = unstructure(site.deployment("web"))
    assert column.cell(doc, 0) == "web:1"
    page = Page()
    pod_template(page, doc["spec"]["template"], running_images.of(doc))
    assert "web:1 (in place of web:2)" in page.text()
    listed = newer_images.item(site.deployment("web"), site.snapshot, site.now, None)
    (followed,) = listed["images"]
    assert followed["image" if is_edited_again else "running"] == "web:1"

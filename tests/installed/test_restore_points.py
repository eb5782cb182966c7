"""On the real site, a damaging version is undone long after it arrived, and that is undone too.

Before and after, the visitor notices the same mishaps as under Docker in test_site.py.
"""

from __future__ import annotations

import json

import pytest

from tests.installed.harness import site_checks
from tests.installed.harness.site_checks import EDGEK
from tests.installed.harness.visited_site import acknowledged, missing, site  # noqa: F401
from tests.site.site import Site

pytestmark = pytest.mark.long

CATEGORIES = "edgek exec -n feeds deploy/db -- psql -U miniflux -Atc 'SELECT id FROM categories'"


def test_a_damaging_version_is_undone_after_all_that_an_owner_does(site):  # noqa: F811
    site.up()
    claims = [claim["metadata"] for claim in site.one.get("pvc -A")["items"]]
    on_folders = {c["namespace"] for c in claims if c["name"].startswith("folder-data")}
    assert on_folders == {"feeds", "blog", "torrents", "proxy"}
    site_checks.check_a_reboot(site)
    site_checks.check_deleted_data(site, EDGEK)
    deleted_uploads = missing(site, "blog")

    undo_a_damaging_version(site)
    assert missing(site, "blog") == deleted_uploads
    assert not missing(site, "torrents")

    site_checks.check_a_damaging_transmission(site, EDGEK)
    site_checks.check_the_names_asked(site)


def undo_a_damaging_version(site: Site) -> None:  # noqa: F811
    before = set(acknowledged(site, "feeds")) - missing(site, "feeds")
    assert before
    site_checks.check_a_damaging_miniflux(site, EDGEK)
    point = project(site, "history")["beforeUpdate"]
    files = checksums(site, point)

    carry_on(site)
    assert running_tags(site) == {"3"}
    later_rows = set(site.run("feeds", CATEGORIES).split())

    restored = project(site, "restore --before-update --yes")
    site.await_writes("feeds")
    assert restored["point"]["name"] == point
    assert running_tags(site) == {"2"}
    assert missing(site, "feeds").isdisjoint(before)
    assert any(line.startswith("compose.yaml:3: image") for line in restored["differences"])
    assert "edgek project dismiss feeds" in site.run("feeds", "edgek status || true")

    site.run("feeds", f"{restored['undoCommand']} --yes")
    assert set(site.run("feeds", CATEGORIES).split()) >= later_rows
    site.await_writes("feeds")
    assert running_tags(site) == {"3"}
    assert missing(site, "feeds") >= before

    project(site, "dismiss")
    manual = project(site, "snapshot")["point"]["name"]
    project(site, f"delete-point {restored['undoPoint']} {manual} --yes")
    site.one.settle()
    assert checksums(site, point) == files


def carry_on(site: Site) -> None:  # noqa: F811
    """Restart Miniflux, edit a variable, take the project down and up, and reboot."""
    for script in (
        "edgek rollout restart -n feeds deploy/miniflux",
        f"sed -i 's/CREATE_ADMIN: 1/CREATE_ADMIN: 0/' compose.yaml; {EDGEK.apply}",
        f"edgek delete -f . && {EDGEK.apply}",
    ):
        site.run("feeds", script)
        site.one.settle()
        site.await_writes("feeds")
    site.one.reboot()
    site.await_writes()


def project(site: Site, arguments: str) -> dict:  # noqa: F811
    return json.loads(site.run("feeds", f"edgek project {arguments} -o json"))


def running_tags(site: Site) -> set[str]:  # noqa: F811
    """Return the tags of Miniflux in the pods that are not being deleted."""
    pods = site.one.get("pods -n feeds")["items"]
    live = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
    images = (pod["spec"]["containers"][0]["image"] for pod in live)
    return {image.rpartition(":")[2] for image in images if "/miniflux:" in image}


def checksums(site: Site, point: str) -> str:  # noqa: F811
    """Return the checksum, owner and mode of each file in the point's snapshot of the database."""
    listing = site.one.run(f"""
        set -e; folder=$(mktemp -d /var/tmp/point.XXXX); cd $folder; mkdir files
        edgek volume export feeds/folder-data point.tar --snapshot {point} >&2
        tar -C files --numeric-owner -xpf point.tar
        find files -type f -printf '%U:%G %m %p\\n' -exec sha256sum {{}} + | sort
        rm -r $folder
    """)
    assert "PG_VERSION" in listing
    return listing

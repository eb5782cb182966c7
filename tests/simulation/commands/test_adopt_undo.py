"""What `edgek adopt --undo` deletes in the cluster. Its steps with Docker need a real host."""

import click

from edgek.procedures.adopt.steps import go_back
from edgek.procedures.docker.record import AdoptionRecord
from tests.simulation.commands.site import FILES
from tests.simulation.storage import terminal


def test_giving_a_project_back_keeps_its_folder_and_trashes_the_copy(site, monkeypatch):
    shop = site.shop
    shop.write()
    db, files, folder = shop.data("db"), shop.data(FILES), shop.directory(FILES)
    site.run(f"{shop.compose} down")
    record = AdoptionRecord("shop", "shop", shop.path, claims={"db": ["app", "/db"]})
    release = click.Command("release", callback=lambda: go_back.release(record, print))
    monkeypatch.setattr(terminal, "edgek", release)

    assert site.run("edgek") == ""

    site.wait(lambda: not shop.names("PersistentVolume"))
    for kind in ("PersistentVolumeClaim", "VolumeReplica", "RestorePoint"):
        assert shop.names(kind) == []
    assert files <= shop.kept_in(f"{folder.parent.name}/{folder.name}")
    site.wait(lambda: db <= shop.kept_in("/trash/"))

"""Small records open whole, and are written again with all that they say."""

import json

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.saved_path import SavedPath
from edgek.api.stored.update_record import PREFIX, merged
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Create, key_in
from edgek.config import Config
from edgek.host.facts import docker_volumes
from edgek.network import encryption
from edgek.procedures.replace import handover
from edgek.sources.filedrop import records
from edgek.sources.gitsource.applier import Applier
from edgek.status.notifications import record as notifier_record
from edgek.storage.offsite import layout
from tests.fakes.store import MemoryStore
from tests.support import release
from tests.support.paths import FIXTURES


def stored(name):
    return json.loads((FIXTURES / f"{name}.json").read_text())


def test_the_record_of_a_project_in_the_folder_names_its_release():
    doc = stored("filedrop/with-release")
    node, applied = records.parse(doc)
    assert (applied.origin.release, len(applied.listed)) == ("2027.1.0", 6)
    assert records.document(node, applied)["data"] == doc["data"]


def test_the_record_of_a_file_names_its_folder_and_its_drift():
    doc = stored("filedrop/with-drift")
    node, applied = records.parse(doc)
    assert applied.drift == ("Deployment shop/web differs in spec.replicas",)
    assert records.document(node, applied, "/etc/edgek")["data"] == doc["data"]


def test_the_record_of_a_gitsource_names_its_held_projects():
    doc, config = stored("filedrop/git-held"), Config(node_name="n")
    store = MemoryStore(config)
    store.commit_now([Create(key_in(doc), doc)])
    meta = {"name": "site", "uid": doc["data"]["directory"]}
    source = structure_lenient({"kind": "GitSource", "metadata": meta})
    applier = Applier(config, store, Cache(), source)
    assert (applier.held_projects, len(applier.listed)) == ({"shop": "86579e67"}, 6)


def test_a_notifiers_record_without_output_keeps_its_texts():
    doc = stored("notifier/unquoted")
    record = notifier_record.decode(json.dumps(doc))
    assert [told.happened for told in record.open.values()] == ["Service web of shop is down."]
    for repeated in ("unsettled", "cause", "recurring", "relapses"):  # Only 2026.12.1 read these.
        del doc[repeated]
    assert json.loads(notifier_record.encode(record)) == doc


def test_the_tags_of_a_path_say_which_places_it_has():
    (part,) = layout.parse((FIXTURES / "backup/checked-path.json").read_bytes())
    saved = SavedPath.from_tags(part.tags)
    assert saved == SavedPath("attic", "/srv", has=("/srv/a, b",), lacks=("/srv/photos",))
    assert saved.tags() == list(part.tags[1:])


def test_an_update_names_the_members_whose_old_version_waits():
    doc = stored("groups/withdrawn")
    update = merged({f"{PREFIX}n1": json.dumps(doc)})
    assert update.group.withdrawn == ("7251ecc3-12aa-530c-b2bf-541b1ea3599c",)
    written = json.loads(update.text())
    added = {name: written["group"].pop(name) for name in written["group"].keys() - doc["group"]}
    assert written == doc
    assert not any(added.values())


def test_a_replacement_names_the_chosen_backups_and_the_projects_that_wait():
    note = stored("replace/undecided")
    found = handover.decode(note)
    assert (found.backups, found.undecided) == ({"notes": "backup-5ce1e573"}, ["shop"])
    assert handover.encode("cellar", found) == note


def test_roots_list_has_the_directories_of_dockers_volumes(monkeypatch):
    monkeypatch.setattr(docker_volumes, "LIST", FIXTURES / "docker-volumes/volumes.json")
    assert docker_volumes.listed() == {"shop_db": "/var/lib/docker/volumes/shop_db/_data"}


def test_a_node_remembers_the_peers_with_which_it_still_uses_vxlan():
    facts = stored("encryption/facts")
    condition = {"type": "NetworkUnavailable", "status": "False", "facts": facts}
    node = {"kind": "Node", "metadata": {"name": "n"}, "status": {"conditions": [condition]}}
    report = encryption.report_of(structure_lenient(node))
    assert (report.public, report.kept) == ({"cloud", "shed"}, {"cloud"})
    assert report.facts() == facts


def read_all(source, notifier, listing, update, note):
    from edgek.api.stored.update_record import PREFIX, merged
    from edgek.procedures.replace import handover
    from edgek.sources.filedrop import records
    from edgek.status.notifications import record
    from edgek.storage.offsite import layout

    return [
        len(records.parse(source)[1].listed),
        list(record.decode(notifier).open),
        [part.get("path") for part in layout.parse(listing.encode())],
        merged({f"{PREFIX}n1": update}).group.phase,
        sorted(handover.decode(note).lost),
    ]


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
def test_the_release_that_lacks_these_keys_reads_the_records_that_have_them(tmp_path):
    names = "notifier/unquoted", "backup/checked-path", "groups/withdrawn"
    texts = (json.dumps(stored(name)) for name in names)
    given = stored("filedrop/git-held"), *texts, stored("replace/undecided")
    read = release.call(release.LEVEL_7, tmp_path, read_all, *given)
    assert read == [6, ["3fa2c1d07b9e"], ["attic:/srv"], "Probation", ["notes", "shop"]]

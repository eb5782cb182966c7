"""A project that has volumes and files in Docker, but no containers."""

import json

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt import choosing
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.steps import go_back, planning
from edgek.procedures.docker import docker, record
from tests.unit.procedures.adopt.docker_project import site  # noqa: F401

FILE = """
services:
  db: {image: app, volumes: ["db:/db", "named:/named", "old:/old", "new:/new"]}
volumes: {db: , named: {name: pictures}, old: {external: true}, new: }
"""


@pytest.fixture
def down(site, monkeypatch, tmp_path):  # noqa: F811
    site.volumes = {"shop_db", "pictures", "old", "db"}
    for name in (*site.volumes, "other_db"):
        site.volume(name, "")
    (site.folder / "compose.yaml").write_text(FILE)
    monkeypatch.setattr(docker, "volume_directories", lambda: dict.fromkeys(site.volumes))
    monkeypatch.setattr(docker, "of_project", lambda _: [])
    monkeypatch.setattr(record, "FOLDER", tmp_path)
    return site


def plan(down, name=""):
    ((project, folder),) = choosing.without_containers([str(down.folder)], [], {}).items()
    return planning.make(down.containers, project, name or project, (), {}, (), Terminal(), folder)


def test_the_files_name_its_volumes_whatever_it_is_called_in_edgek(down):
    for name in ("shop", "store"):
        made = plan(down, name)
        assert made.record.volumes == {"db": "shop_db", "pictures": "pictures", "old": "old"}
        assert (made.record.namespace, made.doubts) == (name, [])


def test_dockers_variable_names_a_project_that_ran_under_another_name(down, monkeypatch):
    down.volumes.add("other_db")
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "other")
    made = plan(down)
    assert made.record.volumes["db"] == "other_db"
    assert " -p other up -d" in made.source.command


def test_data_that_is_not_there_is_a_doubt(down):
    text = "services: {db: {image: app, volumes: ['rows:/db', './data:/d']}}\nvolumes: {rows: }"
    (down.folder / "compose.yaml").write_text(text)
    volumes, folder = plan(down).doubts
    assert "none of the volumes shop_rows" in volumes
    assert f"{down.folder}/data does not exist" in folder


def test_a_missing_external_volume_is_refused(down):
    down.volumes.remove("old")
    with pytest.raises(Failure, match="lacks the external volume old"):
        plan(down)


def test_files_that_its_containers_could_write_give_no_rights_unasked(down):
    text = "services: {db: {image: app, network_mode: host, volumes: ['.:/app']}}"
    (down.folder / "compose.yaml").write_text(text)
    (doubt,) = plan(down).doubts
    assert "Containers can write its files" in doubt


def test_a_copy_of_the_folder_does_not_take_the_volumes_of_a_project_with_containers(down):
    down.runs("db")
    copy = down.folder.parent / "copy/shop"
    copy.mkdir(parents=True)
    (copy / "compose.yaml").write_text(FILE)
    with pytest.raises(Failure, match=f"the project shop is in {down.folder}"):
        choosing.without_containers([str(copy)], down.containers, {})


def test_an_interrupted_take_over_is_found_again_with_the_data_that_edgek_has(down, monkeypatch):
    plan(down).record.save(record.ADOPTING)
    records = record.read_all()
    assert json.loads((record.FOLDER / "shop.json").read_text())["version"] == 3
    assert choosing.without_containers(["shop"], [], records) == {"shop": str(down.folder)}
    for is_applied in (False, True):
        monkeypatch.setattr(cluster, "was_applied", lambda _, answer=is_applied: answer)
        assert go_back.edgek_has_data(records["shop"]) == is_applied


def test_the_way_back_needs_its_volumes_and_no_container(down):
    saved = plan(down).record
    assert list(go_back.doubts(saved)) == []
    down.volumes.remove("pictures")
    with pytest.raises(Failure, match="docker volume create pictures"):
        list(go_back.doubts(saved))

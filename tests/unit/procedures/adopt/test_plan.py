"""What `edgek adopt` makes of a project's files and of what Docker says about its containers."""

import json
import os
import pwd

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.files.documents import Written
from edgek.api.stored import digests
from edgek.client.failure import Failure
from edgek.procedures.adopt.common import cluster
from edgek.procedures.docker import docker, record
from edgek.procedures.manifests import compose
from edgek.projects.compose.host import Host
from tests.unit.procedures.adopt.docker_project import FIXTURE, NEW, site

__all__ = ["site"]

ANONYMOUS = "a" * 64


def test_named_anonymous_and_external_volumes_get_the_claims_that_are_mounted(site):
    site.declared = {"/cache": {}}
    mounts = (("shop_db", "/db"), (ANONYMOUS, "/cache"), ("old", "/old"))
    site.runs("db", *(site.volume(*each) for each in mounts))
    made = site.plan("""
services: {db: {image: app, volumes: ["db:/db/", "old:/old"]}}
volumes: {db: , old: {external: true}}""")
    assert {claim: v.name for claim, v in made.volumes.items()} == {
        "db": "shop_db", "db-cache": ANONYMOUS, "old": "old",
    }  # fmt: skip
    assert not made.doubts + made.notes


def test_an_anonymous_volume_below_a_folder_is_not_left_behind(site):
    site.declared = {"/pg/data": {}}
    site.runs("db", site.bind("pg", "/pg"), site.volume(ANONYMOUS, "/pg/data"))
    with pytest.raises(Failure, match="add `- /pg/data`"):
        site.plan("services: {db: {image: app, volumes: [./pg:/pg]}}")
    made = site.plan("services: {db: {image: app, volumes: [./pg:/pg, /pg/data]}}")
    assert [volume.name for volume in made.volumes.values()] == [ANONYMOUS]
    assert not made.doubts


def test_a_volume_that_docker_mounts_from_elsewhere_is_not_copied_empty(site):
    site.options = {"type": "nfs", "device": ":/media"}
    site.runs("db", site.volume("media", "/m"))
    with pytest.raises(Failure, match="not a directory of Docker's"):
        site.plan(
            "services: {db: {image: app, volumes: [media:/m]}}\nvolumes: {media: {external: true}}"
        )


def test_a_volume_of_two_projects_and_an_unhealthy_service_are_refused(site):
    text = "services: {db: {image: app, volumes: [db:/db]}}\nvolumes: {db: }"
    site.runs("db", site.volume("shop_db", "/db"))
    site.runs("backup", site.volume("shop_db", "/from"), project="other")
    with pytest.raises(Failure, match="other-backup-1 uses its volume shop_db"):
        site.plan(text)
    site.containers.clear()
    site.runs("db", health="unhealthy")
    with pytest.raises(Failure, match="--without db"):
        site.plan(text)


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ("image: 'app:2'", "it runs app, but the files say app:2"),
        ("image: app, environment: {PASSWORD: hunter2}", "other values for PASSWORD"),
        ("image: app, command: go", "another command"),
        ("image: app, user: '5'", "another user"),
        ("image: app, ports: ['81:80']", "other ports"),
        ("image: app, volumes: [./new:/data]", "it has nothing at /data"),
    ],
)
def test_files_that_have_changed_since_are_in_doubt(site, change, said):
    site.runs("web")
    assert not site.plan("services: {web: {image: docker.io/library/app:latest}}").doubts
    (doubt,) = site.plan(f"services: {{web: {{{change}}}}}").doubts
    assert said in doubt
    assert "hunter2" not in doubt


def test_only_what_runs_is_taken_and_the_printed_command_does_the_same(site):
    for service in ("web", "debug", "socket"):
        site.runs(service)
    for service in ("migrate", "halted"):
        site.runs(service, running=False)
    text = """
services:
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
  migrate: {image: app}
  halted: {image: app}
  debug: {image: app, profiles: [debug]}
  profiler: {image: app, profiles: [debug]}
  tools: {image: app, profiles: [tools], env_file: missing}
  socket: {image: app, volumes: [/var/run/docker.sock:/var/run/docker.sock]}
"""
    with pytest.raises(Failure, match="--without socket"):
        site.plan(text)
    made = site.plan(text, without=["socket"])
    assert made.images.keys() == {"web", "migrate", "debug"}
    flags = "--profile debug --without halted --without profiler --without socket"
    assert made.source.command == f"sudo edgek apply -f {site.folder} {flags}"


def test_the_printed_command_has_the_variables_that_the_files_use(site, monkeypatch):
    home = pwd.getpwuid(0).pw_dir
    monkeypatch.setenv("TOKEN", "hunter2")
    site.runs("web", Env=["TOKEN=hunter2", f"AT={home}"])
    made = site.plan("services: {web: {image: app, environment: [TOKEN, AT=$HOME]}}")
    up = f"edgek compose --project-directory {site.folder} up -d"
    assert made.source.command == f'sudo HOME={home} TOKEN="$TOKEN" {up}'


def test_a_pulled_image_keeps_its_tag_and_is_imported_under_its_digest(site):
    site.digests = ["other.example/app@sha256:9", "app@sha256:0"]
    site.runs("a")
    site.runs("c", Image="shop-c")
    made = site.plan("services: {a: {image: app}, c: {build: .}}")
    docs = [doc for doc in made.objects(Host()) if doc["kind"] == "Deployment"]
    assert [c["image"] for c, _ in cluster.containers_of(docs)] == ["app", "shop-c"]
    assert [i.name for i in made.images.values()] == ["by-digest.invalid/sha256:0", "shop-c"]
    assert [digests.of(structure_lenient(doc)) for doc in docs] == [{"app": "sha256:0"}, {}]


def test_a_built_image_does_not_replace_another_of_its_name(site):
    site.runs("a")
    assert site.plan("services: {a: {image: app}}").images["a"].name == "app"
    site.known = [{"name": "docker.io/library/app:latest", "id": NEW, "imported": True}]
    assert site.plan("services: {a: {image: app}}").images["a"].name.endswith("1" * 12)


def test_docker_cannot_restart_what_it_has_stopped_and_dependants_stop_first(site, monkeypatch):
    said = []
    monkeypatch.setattr(docker, "run", lambda *words: said.append(" ".join(words)))
    for service in ("db", "web"):
        site.runs(service)
    docker.stop(site.containers, {"web": {"db": "service_started"}})
    assert said == ["update --restart=no shopdb shopweb", "stop shopweb", "stop shopdb"]


def test_a_stored_record_is_read_whole(monkeypatch, tmp_path):
    monkeypatch.setattr(record, "FOLDER", FIXTURE)
    records = record.read_all()
    monkeypatch.setattr(record, "FOLDER", tmp_path)
    for name in ("wiki", "photos", "notes"):  # of versions 1, 2 and 3
        records[name].save(records[name].state)
        stored = json.loads((FIXTURE / f"{name}.json").read_text())
        saved = json.loads((tmp_path / f"{name}.json").read_text())
        # 2026.12.6 reads version 2, and refuses the key `volumes`.
        assert saved == {"links": {}, **stored, "version": max(stored["version"], 2)}
    for text, said in (('{"version": 4}', "newer edgek"), ("{", "damaged"), ("[]", "damaged")):
        (tmp_path / "wiki.json").write_text(text)
        with pytest.raises(Failure, match=said):
            record.read_all()


def test_sudo_does_not_move_a_mount_from_the_home_to_roots(tmp_path, monkeypatch):
    monkeypatch.setattr(os.path, "expanduser", lambda _: str(tmp_path))
    pod = {"volumes": [{"hostPath": {"path": "/root/edgek-pictures"}}]}
    found = [Written({"spec": {"template": {"spec": pod}}}, None)]
    compose._check_home(found)
    (tmp_path / "edgek-pictures").mkdir()
    with pytest.raises(Failure, match="sudo HOME="):
        compose._check_home(found)


def test_files_that_a_container_can_write_get_no_new_access_unasked(site):
    (secret := site.folder.parent / "key").write_text("1")
    site.runs("app", site.bind(".", "/site"))
    start = "services: {app: {image: app, volumes: ['.:/site']"
    assert not site.plan(start + "}}").doubts
    text = start + ", privileged: true, secrets: [s]}}\nsecrets: {s: {file: ../key}}"
    (doubt,) = site.plan(text).doubts
    assert f"read {secret}" in doubt
    assert "privileged" in doubt
    doc = site.containers[0].doc
    doc["HostConfig"]["Privileged"] = True
    doc["Mounts"] = [*doc["Mounts"], site.bind(secret, "/run/secrets/s")]
    assert not site.plan(text).doubts

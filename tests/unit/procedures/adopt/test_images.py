"""The names and sizes of images from Docker's containerd store."""

import io
import json
import tarfile
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.project import images
from edgek.procedures.docker import docker
from tests.unit.procedures.adopt.containers import container

SOURCE = "containerd.io/distribution.source."


@pytest.fixture
def store(monkeypatch):
    store = SimpleNamespace(marks={}, about={}, known=[], others=[])

    def saved(_):
        out = io.BytesIO()
        tables = {
            "index.json": {"manifests": [{"annotations": store.marks}]},
            "manifest.json": [{"Config": "blobs/sha256/c0", "Layers": []}],
        }
        with tarfile.open(fileobj=out, mode="w") as tar:
            for name, table in tables.items():
                member, data = tarfile.TarInfo(name), json.dumps(table).encode()
                member.size = len(data)
                tar.addfile(member, io.BytesIO(data))
        return nullcontext(io.BytesIO(out.getvalue()))

    def choose(name):
        about = {"Id": "sha256:1", "Config": {}, "Size": 3, "RepoDigests": [f"{name}@sha256:1"]}
        monkeypatch.setattr(docker, "inspect", lambda *_: [about | store.about])
        project = SimpleNamespace(doc={"services": {"app": {"image": name}}}, built=())
        own = [container(Image=name)]
        return images.choose(project, images.run_by(own), own + store.others, Terminal())["app"]

    monkeypatch.setattr(docker, "uses_containerd", lambda: True)
    monkeypatch.setattr(docker, "run", lambda *_: "0\n4\n5\n")  # the sizes of `docker history`
    monkeypatch.setattr(images, "_saved", saved)
    monkeypatch.setattr(images, "_labelled_sources", lambda _: [])
    monkeypatch.setattr(cluster, "images", lambda: store.known)
    store.choose = choose
    images._archives.clear()
    yield store
    images._archives.clear()


@pytest.mark.parametrize(
    ("name", "marks", "is_pulled"),
    [
        ("app", {}, False),
        ("app", {f"{SOURCE}docker.io": "me/old,library/app"}, True),
        ("app", {f"{SOURCE}docker.io": "library/nginx"}, False),  # It was given another tag.
        ("nas:5000/app:1", {f"{SOURCE}nas": "app"}, True),
    ],
)
def test_an_image_counts_as_pulled_only_from_the_repository_in_its_name(
    store, name, marks, is_pulled
):
    store.marks = marks
    image = store.choose(name)
    assert image.name == ("by-digest.invalid/sha256:1" if is_pulled else name)
    assert (image.is_pulled, image.size_bytes) == (is_pulled, 9)


def test_a_docker_that_knows_the_source_is_believed(store):
    store.about = {"Identity": {"Pull": [{"Repository": "docker.io/library/app"}]}}
    assert store.choose("app").is_pulled
    store.about = {"Identity": {"Build": [{"Ref": "x"}]}}
    assert not store.choose("app").is_pulled


def test_ones_own_image_never_follows_a_registrys_tag_of_its_name(store):
    store.known = [{"name": "docker.io/library/app:latest", "id": "sha256:c0", "imported": True}]
    assert store.choose("app").name == "app"
    store.known[0] |= {"id": "sha256:d0", "imported": False}
    with pytest.raises(Failure, match="edgek has another image"):
        store.choose("app")


def test_of_two_projects_with_one_name_for_two_images_the_newer_goes_first(store):
    store.others = [container("blog", id="sha256:2", created="2027")]
    with pytest.raises(Failure, match="adopt blog first"):
        store.choose("app")
    store.known = [{"name": "docker.io/library/app:latest", "id": "sha256:d0", "imported": True}]
    assert store.choose("app").name == "by-digest.invalid/sha256:1"


def test_an_image_for_another_processor_is_refused_in_the_plan(store):
    store.about = {"Architecture": "s390x"}
    with pytest.raises(Failure, match="--without app"):
        store.choose("app")


def test_the_repositories_are_read_from_containerds_labels(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert images._labelled_sources("sha256:1") == []
    source = "containerd.io/distribution.source"
    labels = f"{source}.docker.io=library/app,me/app,containerd.io/gc.ref=sha256:2,{source}.nas=app"
    (tmp_path / "ctr").write_text(f"#!/bin/sh\necho 'sha256:1 735B 2 days {labels}'")
    (tmp_path / "ctr").chmod(0o755)
    found = images._labelled_sources("sha256:1")
    assert found == ["docker.io/library/app", "docker.io/me/app", "nas/app"]

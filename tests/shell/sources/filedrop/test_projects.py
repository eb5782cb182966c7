"""Kustomizations and Compose projects in the manifests folder, with real inotify and kustomize."""

import os
import re

import pytest
from attrs import evolve

from edgek import __version__
from edgek.api.meta import ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.store.api import Create, Delete
from edgek.sources.filedrop import upgrade
from tests.shell.sources.filedrop.busy_folder import DEADLINE_S, busy, says, world  # noqa: F401
from tests.shell.sources.filedrop.watched_folder import directory, key, manifest, quick  # noqa: F401
from tests.support.clients import needs, on_path  # noqa: F401
from tests.support.objects.files import write
from tests.support.objects.mounting import mounting_pod
from tests.support.objects.prunekit import pod

# ruff: noqa: F811
pytestmark = [pytest.mark.usefixtures("on_path"), pytest.mark.real_clock]

PREFIXED = "namePrefix: k-\nresources: [a.yaml]"


def names(world):
    return {doc["metadata"]["name"] for doc in world.store.list("ConfigMap", "default").docs}


@needs("kubectl")
async def test_a_linked_kustomization_is_built_and_follows_its_base(world, tmp_path):
    write(repository := tmp_path / "repository", {
        ".git/HEAD": "", "base/kustomization.yaml": "resources: [b.yaml]",
        "base/b.yaml": manifest("b"), "prod/a.yaml": manifest("a"), "prod/z.yaml": manifest("z"),
        "prod/kustomization.yaml": "namePrefix: k-\nresources: [a.yaml, ../base]",
    })  # fmt: skip
    (world.directory / "app").symlink_to(repository / "prod")
    async with world.agent(DEADLINE_S):
        await says(world, "", "app/z.yaml: not applied, because app/kustomization.yaml does not")
        await world.value_is("k-b", "1")
        assert names(world) == {"k-a", "k-b"}
        write(repository, {"base/b.yaml": ""})
        await says(world, "app/kustomization.yaml", "base/kustomization.yaml:1:13: b.yaml: the f")
        assert names(world) == {"k-a", "k-b"}
        write(repository, {"base/b.yaml": manifest("c")})
        await world.until(lambda: names(world) == {"k-a", "k-c"})
        (world.directory / "app").unlink()
        await world.until(lambda: not names(world) and not world.drop.status())


@needs("kubectl")
async def test_a_kustomization_takes_over_from_plain_files_only_once_it_is_applied(world):
    write(world.directory, {"a.yaml": manifest("a"), "z.yaml": manifest("z")})
    async with world.agent(DEADLINE_S):
        await world.until(lambda: names(world) == {"a", "z"})
        world.write("kustomization.yaml", PREFIXED + "\nnamespace: missing")
        await world.state_is("kustomization.yaml", "ManifestRefused")
        await world.rest()
        assert names(world) == {"a", "z"}
        world.write("kustomization.yaml", PREFIXED)
        await world.until(lambda: names(world) == {"k-a", "z"})
        await says(world, "z.yaml", "its objects stay until it is listed there or removed")


@needs("kubectl")
async def test_parts_wait_for_a_kustomization_that_is_missing_for_a_moment(world, busy):
    write(world.directory, {"a.yaml": manifest("a"), "kustomization.yaml": PREFIXED})
    async with world.agent(DEADLINE_S):
        await world.value_is("k-a", "1")
        (world.directory / "kustomization.yaml").unlink()
        world.write("a.yaml", manifest("a", value="2"))
        await world.until(lambda: world.drop._seen.get("kustomization.yaml") is None)
        world.write("kustomization.yaml", PREFIXED)
        await world.value_is("k-a", "2")
        assert names(world) == {"k-a"}


@needs("kubectl")
async def test_a_lost_kustomization_deletes_nothing_and_its_parts_are_not_applied(world, tmp_path):
    write(app := tmp_path / "app", {"a.yaml": manifest("a"), "kustomization.yaml": PREFIXED})
    (world.directory / "app").symlink_to(app)
    async with world.agent(DEADLINE_S):
        await world.value_is("k-a", "1")
        (app / "kustomization.yaml").unlink()
        await says(world, "app/a.yaml", "because app/kustomization.yaml is missing")
        await world.rest()
        assert names(world) == {"k-a"}
    async with world.agent(DEADLINE_S):
        await says(world, "app/a.yaml", "because app/kustomization.yaml is missing")
        await world.rest()
        assert names(world) == {"k-a"}
        (world.directory / "app").unlink()
        await world.until(lambda: not names(world) and not world.drop.status())
        (world.directory / "app").symlink_to(app)
        await world.value_is("a", "1")


@needs("kubectl")
async def test_parts_are_not_applied_when_all_that_was_built_is_kept_anyway(world):
    write(world.directory, {"a.yaml": manifest("a"), "kustomization.yaml": PREFIXED})
    async with world.agent(DEADLINE_S):
        await world.value_is("k-a", "1")
        await world.store.commit([Create(ObjectKey("Pod", "default", "p"), pod("p", "k-a"))])
        (world.directory / "kustomization.yaml").unlink()
        await says(world, "a.yaml", "because kustomization.yaml is missing")
        await world.rest()
    async with world.agent(DEADLINE_S):
        await says(world, "a.yaml", "because kustomization.yaml is missing")
        (world.directory / "a.yaml").unlink()
        await world.rest()
        assert names(world) == {"k-a"}
        world.write("a.yaml", manifest("a"))
        await world.value_is("a", "1")


@pytest.mark.parametrize(
    ("version", "has_refused", "waits"),
    [
        ("2026.12.0", False, True),
        ("2026.12.1", True, True),
        ("2026.12.6", True, True),
        ("2026.12.6", False, False),
        (__version__, True, False),
    ],
)
async def test_a_project_from_before_the_upgrade_waits_until_it_is_saved(
    world, tmp_path, version, has_refused, waits
):
    world.config = evolve(world.config, state_dir=tmp_path)
    world.write("blog.yaml", "services: {web: {image: nginx}}")
    status = {
        "nodeInfo": {"kubeletVersion": f"edgek-{version}"},
        "conditions": [{"type": "ManifestsApplied", "status": "False"}] if has_refused else [],
    }
    upgrade.note(world.config, {ObjectKey("Node", "", "n"): {"status": status}})
    assert upgrade.is_older(world.config, "blog.yaml") == waits
    if waits:
        async with world.agent(DEADLINE_S):
            await says(world, "blog.yaml", f"`sudo touch {world.directory}/blog.yaml`")
            assert not world.store.list("Deployment").docs
            (world.directory / "blog.yaml").touch()
            await world.state_is("blog.yaml", "Applied")


async def test_the_mark_of_a_release_keeps_back_only_what_was_never_applied(world, tmp_path):
    world.config = evolve(world.config, state_dir=tmp_path)
    world.write("blog.yaml", "services: {web: {image: nginx}}")
    async with world.agent(DEADLINE_S):
        await world.state_is("blog.yaml", "Applied")
    world.write("shop.yaml", "services: {web: {image: nginx}}")
    world.write("wiki.yaml", "services: {web: {image: nginx, ports: [none]}}")
    (tmp_path / "projects-since").touch()
    async with world.agent(DEADLINE_S):
        await says(world, "shop.yaml", "older than the upgrade")
        await says(world, "wiki.yaml", "services.web.ports[0]")
        await world.state_is("blog.yaml", "Applied")


async def test_the_parts_of_a_kustomization_that_cannot_be_read_are_not_applied(world):
    write(world.directory, {"a.yaml": manifest("a")})
    (world.directory / "kustomization.yaml").symlink_to("gone")
    async with world.agent(DEADLINE_S):
        await says(world, "kustomization.yaml", "the link's target")
        await world.rest()
        assert not names(world)


async def test_a_compose_project_follows_its_files_and_is_named_after_its_link(world, tmp_path):
    compose = "services: {web: {image: 'nginx:${TAG}', volumes: ['./site.yaml:/site.yaml:ro']}}"
    write(release := tmp_path / "42", {
        "compose.yaml": compose, ".env": "TAG=1", "site.yaml": "title: one", "a.yaml": manifest("a")
    })  # fmt: skip
    (world.directory / "blog").symlink_to(release)

    def container():
        doc = world.store.get(ObjectKey("Deployment", "blog", "web"))
        return doc["spec"]["template"]["spec"]["containers"][0] if doc else {}

    async with world.agent(DEADLINE_S):
        await world.until(lambda: container().get("image") == "nginx:1" and world.value("a"))
        write(release, {
            ".env": "TAG=2", "site.yaml": "title: two",
            "compose.override.yaml": "services: {web: {command: [run]}}",
        })  # fmt: skip
        await world.until(lambda: container().get("args") and container()["image"] == "nginx:2")
        await world.until(lambda: "title: two" in str(world.store.list("ConfigMap", "blog").docs))
        await world.rest()
        states = [(s.file, s.state) for s in world.drop.status()]
        assert states == [("blog/a.yaml", "Applied"), ("blog/compose.yaml", "Applied")]
        record = project_record.decode(world.store.get(project_record.key_of("blog"))["data"])
        assert record.root_names == (".env", "compose.override.yaml", "compose.yaml")
        assert (record.files[".env"], record.folder) == (b"TAG=2", str(release))
    await world.store.commit([Delete(project_record.key_of("blog"))])  # as before an upgrade
    revision = world.store.list("ConfigMap").revision
    async with world.agent(DEADLINE_S):
        await world.state_is("blog/compose.yaml", "Applied")
        await world.rest()
        assert world.store.list("ConfigMap").revision == revision


async def test_linked_files_that_a_pod_can_write_stay_as_they_were_applied(world, tmp_path):
    site, link = tmp_path / "site", world.directory / "site"
    text = "services: {app: {image: app, volumes: ['FOLDER:/site']}}".replace("FOLDER", str(site))
    write(site, {"compose.yaml": text})
    link.symlink_to(site)
    app, refusal = ObjectKey("Deployment", "site", "app"), f"Deployment site/app can write {site}"
    async with world.agent(DEADLINE_S):
        await world.state_is("site/compose.yaml", "Applied")
    before = world.store.get(app)
    async with world.agent(DEADLINE_S):
        await world.state_is("site/compose.yaml", "Applied")
        write(site, {"compose.override.yaml": "services: {app: {pid: host}}"})
        await says(world, "site/compose.yaml", refusal)
        (site / "compose.override.yaml").unlink()
        (site / "compose.yaml").unlink()
        write(site, {"a.yaml": manifest("a")})
        await says(world, "site/a.yaml", refusal)
        await world.rest()
        assert world.store.get(app) == before
        assert not names(world)
        write(tmp_path / "copy", {"compose.yaml": text, "a.yaml": manifest("a")})
        (tmp_path / "link").symlink_to(tmp_path / "copy")
        (tmp_path / "link").rename(link)
        await world.value_is("a", "1")
        await world.state_is("site/compose.yaml", "Applied")
        assert world.store.get(app)["spec"] == before["spec"]


@pytest.mark.parametrize(("mount", "read_only"), [("site/data", False), ("site", True)])
async def test_a_mount_of_data_or_a_read_only_one_stops_nothing(world, tmp_path, mount, read_only):
    write(tmp_path, {"site/pod.yaml": mounting_pod(tmp_path / mount, read_only=read_only)})
    (world.directory / "site").symlink_to(tmp_path / "site")
    async with world.agent(DEADLINE_S):
        await world.state_is("site/pod.yaml", "Applied")
        write(tmp_path, {"site/a.yaml": manifest("a")})
        await world.value_is("a", "1")


async def test_files_stay_untrusted_when_their_writer_is_deleted(world, tmp_path):
    write(tmp_path, {"site/pod.yaml": mounting_pod(tmp_path / "site")})
    (world.directory / "site").symlink_to(tmp_path / "site")
    async with world.agent(DEADLINE_S):
        await world.state_is("site/pod.yaml", "Applied")
        await world.drop.level()
    write(tmp_path, {"site/a.yaml": manifest("a")})
    await world.store.commit([Delete(ObjectKey("Pod", "default", "writer"), grace_s=0)])
    async with world.agent(DEADLINE_S):
        await says(world, "site/a.yaml", "a former pod could write")
        assert not names(world)
        os.unlink(re.search(r"remove (\S+) to forget", str(world.drop.status()))[1])
        write(tmp_path, {"site/a.yaml": manifest("a")})
        await world.value_is("a", "1")


SHARING = "services: {app: {image: a, volumes: ['v:/v']}}\nvolumes: {v: {name: both}}"


async def test_of_two_new_projects_that_name_one_volume_the_second_is_refused(world):
    write(world.directory, {"a.yaml": SHARING, "b.yaml": SHARING})
    async with world.agent(DEADLINE_S):
        await says(world, "b.yaml", "the project a has the volume both")
        (claim,) = world.store.list("PersistentVolumeClaim").docs
        assert (claim["metadata"]["namespace"], world.state("a.yaml").state) == ("a", "Applied")

"""Two projects that name one volume, which Docker would share between them."""

import pytest

from edgek.errors import Invalid
from edgek.projects.compose.data import volume_names
from edgek.projects.compose.host import Host
from edgek.sources import process
from edgek.sources.cluster import SourceCluster
from tests.fakes.store import MemoryStore
from tests.support.objects.compose import Result
from tests.support.objects.files import write


def project(name, volume, *others, own=None):
    """Translate a project beside the objects of `others`, and its `own` of an earlier apply."""
    docs = [doc for other in (*others, own) if other for doc in other.docs.values()]
    claims = own.named("PersistentVolumeClaim") if own else ()
    host = Host(volume_names=volume_names.of(docs), claims=claims)
    services = "services: {app: {image: a, volumes: ['files:/files']}}"
    return Result(f"name: {name}\n{services}\nvolumes:\n  files: {volume}", host=host)


def of_a_release(name, volume):
    result = project(name, volume)
    for doc in result.docs.values():
        doc["metadata"].get("annotations", {}).pop(volume_names.DOCKER_NAME, None)
    return result


@pytest.mark.parametrize(
    ("make", "first", "second"),
    [
        *((make, "{name: both}", "{name: both}") for make in (project, of_a_release)),
        *((make, "{}", "{name: shop_files}") for make in (project, of_a_release)),
        *((make, "{}", "{name: shop_files, external: true}") for make in (project, of_a_release)),
        *((make, "{name: files}", "{external: true}") for make in (project, of_a_release)),
        (project, "{name: backup_files}", "{}"),
    ],
)
def test_a_new_use_of_another_projects_volume_is_refused(make, first, second):
    with pytest.raises(Invalid) as raised:
        project("backup", second, make("shop", first))
    (error,) = raised.value.errors
    assert (error.line, "the project shop has the volume" in error.message) == (4, True)
    assert "mount the same folder" in error.hint


@pytest.mark.parametrize(
    ("make", "first", "second"),
    [
        (project, "{}", "{}"),
        (project, "{}", "{name: files}"),
        (project, "{name: a}", "{name: b}"),
        (of_a_release, "{}", "{}"),
    ],
)
def test_volumes_that_docker_keeps_apart_are_accepted(make, first, second):
    assert project("backup", second, make("shop", first)).named("PersistentVolumeClaim")


@pytest.mark.parametrize("make", [project, of_a_release])
def test_a_project_that_has_its_claim_keeps_it_as_it_is(make):
    shop, backup = make("shop", "{name: both}"), make("backup", "{name: both}")
    assert project("backup", "{name: both}", shop, own=backup).docs == backup.docs


@pytest.mark.real_clock
async def test_two_new_projects_of_one_commit_are_compared_too(tmp_path):
    text = "services: {app: {image: a, volumes: ['v:/v']}}\nvolumes: {v: {name: both}}"
    write(tmp_path, {"a/compose.yaml": text, "b/compose.yaml": text})
    cluster = SourceCluster(MemoryStore())
    built = await process.build(tmp_path, name="x", bytes_max=1 << 20, cluster=cluster)
    assert [error.file for error in built.errors] == ["b/compose.yaml"]

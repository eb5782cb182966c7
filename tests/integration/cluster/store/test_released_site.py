"""What a host of a release has stored about a whole site opens whole. See `fixtures/releases`."""

import gzip
import json
import shutil
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure
from edgek.cluster.store.disk.lmdb import open_store
from edgek.config import Config
from edgek.storage.replicas.keeper import REPLICAS_FILE, Keeper
from tests.integration.cluster.store.dumps import FIXTURES, restore
from tests.support import release
from tests.support.released_site import FOLDER
from tests.support.storage.replica_tasks import copy_of

pytestmark = pytest.mark.parametrize("commit", release.since(release.LEVEL_7))


def values(doc, path=""):
    """Return each value that says something, by its path."""
    if isinstance(doc, dict | list | tuple):
        inner = doc.items() if isinstance(doc, dict) else enumerate(doc)
        return {k: v for name, each in inner for k, v in values(each, f"{path}/{name}").items()}
    return {path: doc} if doc else {}


@pytest.fixture
def stored(commit):
    return json.loads(gzip.decompress((FOLDER / commit / "store.json.gz").read_bytes()))


async def test_the_store_has_every_object_as_the_release_showed_it(stored, commit, tmp_path):
    restore(stored["databases"], tmp_path / "store")
    config = Config(node_name="n2", state_dir=tmp_path)
    async with open_store(
        config, cluster_id=stored["cluster"], node_key=stored["nodeKey"]
    ) as store:
        assert store.level == release.level_of(commit)
        for kind, docs in stored["kinds"].items():
            assert list(store.list(kind).docs) == docs


def test_no_field_of_the_release_is_dropped_by_todays_types(stored):
    paths = set()
    for doc in (doc for docs in stored["kinds"].values() for doc in docs):
        assert values(doc).items() <= values(unstructure(structure_lenient(doc))).items()
        paths.update(values(doc))
    new = "/spec/results/folder", "/status/rehearsals/0/files", "/status/check/files"
    assert paths.issuperset(new)


async def test_a_replica_keeps_its_source_and_the_time_of_its_last_pass(commit, tmp_path):
    file = shutil.copy(FOLDER / commit / "replicas.json", tmp_path / REPLICAS_FILE)
    file.chmod(0o600)
    state = json.loads(file.read_text())
    volumes = SimpleNamespace(copies=AsyncMock())
    keeper = Keeper(SimpleNamespace(config=Config(node_name="n2", state_dir=tmp_path)), volumes)
    for name, record in state["copies"].items():
        source = structure_lenient(record["volume"])
        for point, confirmed_at in state["confirmed"].items():
            copy = evolve(copy_of(source, "n2", name, confirmed_at - 60), point=point)
            volumes.copies.list.return_value = [copy]
            await keeper.list()
            assert keeper.copies[name].taken_at == confirmed_at
        assert keeper.source_of(name) == source
    assert keeper.copies


def store_sample():
    from tests.support import storefixture

    store = storefixture.build()
    return {"expected": storefixture.expected(store), "databases": storefixture.dump(store)}


@pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")
def test_the_sample_of_its_store_version_is_what_the_release_writes(commit, tmp_path):
    sample = json.loads((FIXTURES / f"v{release.level_of(commit)}/dump.json").read_text())
    assert release.call(commit, tmp_path, store_sample) == sample

"""Who may write and read the record of a project's files, and what a rewind makes of it."""

import json
import re

import pytest
from attrs import evolve

from edgek.agent.peers import imports
from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.store.api import Apply, Delete
from edgek.controllers.admission.project_records import Recorder
from edgek.controllers.lifecycle import namespace
from edgek.projects import spared_files
from edgek.server.context import caught_up
from edgek.storage.backup import admit, plan
from tests.shell.server.documents import CLAIM
from tests.support.paths import FIXTURES
from tests.support.server.rolekit import NATIVE, binding, cluster, doc, path, pod

SAMPLE = json.loads((FIXTURES / "project-files/v1.json").read_text())
RECORD = project_record.read(structure_lenient(SAMPLE))
KEY = project_record.key_of("shop")


async def apply(it, user, **changes):
    stated = project_record.encode(evolve(RECORD, **changes))
    body = {"items": [doc("ConfigMap")], "projectFiles": [stated]}
    answer = await it.ask(user, "POST", f"{NATIVE}/apply", body)
    await caught_up(it.context())
    return answer.status


def stored(it):
    return project_record.read(it.world.cache.snapshot.find(KEY))


def spared(it):
    pattern = spared_files.pattern(structure_lenient(CLAIM), it.world.cache.snapshot)
    names = (".git", "app.env", "a+b.yml", "rows.db")
    return {name for name in names if re.fullmatch(pattern, name)}


def test_the_first_format_is_read_and_written():
    assert RECORD.files[".env"] == b"TAG=1\r\n"
    assert (RECORD.author, RECORD.variables) == ("ada", {"SITE": "north"})
    assert project_record.document(RECORD) == SAMPLE
    assert project_record.read(structure_lenient(SAMPLE | {"data": {"record": "e30="}})) is None


async def test_a_rewind_follows_only_an_administrators_record():
    async with cluster() as it:
        assert spared(it) == {".git", "app.env"}
        await apply(it, "ed", root_names=("rows.db",))
        assert (stored(it).author, stored(it).by_administrator) == ("ed", False)
        assert spared(it) == {".git", "app.env"}
        await apply(it, "", root_names=("a+b.yml",), folder="")
        assert spared(it) == {".git", "app.env", "a+b.yml"}
        await apply(it, "", root_names=("a+b.yml",))
        assert spared(it) == {".git", "a+b.yml"}
        await it.world.store.commit([Apply(structure_lenient(CLAIM).key, CLAIM)])
        assert await apply(it, "ed", root_names=("rows.db",)) == 200
        assert spared(it) == {".git", "a+b.yml"}


async def test_an_editor_does_not_replace_an_administrators_record():
    async with cluster() as it:
        await apply(it, "")
        before = stored(it)
        stated = project_record.encode(evolve(RECORD, folder="/home/ed", files={"a.yaml": b""}))
        body = {"items": [doc("ConfigMap")], "projectFiles": [stated]}
        answer = await it.ask("ed", "POST", f"{NATIVE}/apply", body)
        await caught_up(it.context())
        assert (answer.status, stored(it)) == (200, before)
        assert "only an administrator replaces" in answer.headers["warning"]


async def test_the_same_files_are_written_again_only_for_the_first_administrator():
    async with cluster() as it:
        await apply(it, "ed")
        await apply(it, "")
        assert stored(it).by_administrator
        before = it.world.store.revision()
        await apply(it, "")
        await apply(it, "ed")
        await apply(it, "ed", project="bank")
        assert it.world.store.revision() == before


async def test_an_editor_of_kube_system_neither_reads_nor_writes_a_record():
    async with cluster() as it:
        await it.put(binding("ed", "edit", "kube-system"))
        assert (await it.create("ed", SAMPLE)).status == 403
        assert (await it.create("", SAMPLE)).status == 403
        await apply(it, "ed")
        for method in ("GET", "DELETE"):
            assert await it.code("ed", method, path(SAMPLE)) == 403
        assert await it.code("ed", "PUT", path(SAMPLE), SAMPLE) == 403
        assert (await it.ask("ed", "GET", path(SAMPLE, named=False))).json()["items"] == []
        volumes = [{"name": "v", "secret": {"secretName": KEY.name}}]
        await it.refuses("ed", pod("p", "kube-system", volumes=volumes), "record of a project")


@pytest.mark.parametrize("name", ["../x", "/etc/x", ""])
async def test_a_path_outside_the_folder_refuses_the_whole_apply(name):
    async with cluster() as it:
        before = it.world.store.revision()
        assert await apply(it, "", files={name: b""}) == 400
        assert it.world.store.revision() == before


@pytest.mark.parametrize(
    ("damage", "place"),
    [
        ({"record": "sesame"}, "the key `record` is missing or is not base64"),
        ({"record": "c2VzYW1l"}, "the key `record` is not a JSON object"),
        ({"record": "eyJ2ZXJzaW9uIjogMX0="}, "the key `record` lacks the field `files`"),
        ({"file-0": None}, "the key `file-0` is missing or is not base64"),
    ],
)
def test_a_malformed_record_is_refused_with_the_place(damage, place):
    with pytest.raises(ValueError, match=f"^{place}$"):
        project_record.decode(SAMPLE["data"] | damage)


async def test_a_new_member_records_nothing_before_it_has_the_members():
    async with cluster() as it:
        config = evolve(it.world.config, joined=True, node_name="b")
        assert not Recorder(it.world.cache.snapshot, config, "ada", print).writes([RECORD])
        await it.world.store.commit([Apply(ObjectKey("Member", "", "b"), doc("Member", "b"))])
        await caught_up(it.context())
        (write,) = Recorder(it.world.cache.snapshot, config, "ada", print).writes([RECORD])
        assert write.key == KEY


async def test_a_record_is_not_imported_and_ends_with_its_namespace():
    async with cluster() as it:
        store, key = it.world.store, ObjectKey("Namespace", "", "empty")
        await it.put(doc("Namespace", "empty", meta={"finalizers": ["kubernetes"]}))
        secret = project_record.document(evolve(RECORD, project="empty"))
        record_key = project_record.key_of("empty")
        await store.commit([Apply(record_key, secret), Delete(key)])
        assert store.get(record_key) not in imports.user_objects(store)
        await caught_up(it.context())
        await store.commit(namespace.reconcile(it.world.cache.snapshot, key, 0).writes)
        assert store.get(record_key) is None


async def test_a_namespace_is_restored_with_its_own_record():
    async with cluster() as it:
        store, other = it.world.store, project_record.key_of("other")
        await store.commit(
            [
                Apply(KEY, project_record.document(RECORD)),
                Apply(other, project_record.document(evolve(RECORD, project="other"))),
            ]
        )
        await caught_up(it.context())
        made = plan.make(
            [store.get(key) for key in (ObjectKey("Namespace", "", "shop"), KEY, other)],
            node="a",
            namespace="shop",
            with_data=(),
            existing=lambda _: None,
            directory=lambda name, _: name,
            token="token",
        )
        await admit.check(made, it.world.cache.snapshot, it.world.config)
        secrets = (structure_lenient(w.doc) for w in made.writes if w.key.kind == "Secret")
        assert list(map(project_record.read, secrets)) == [RECORD]


async def test_the_dashboard_gives_only_the_compose_files_and_only_to_administrators():
    target = f"{NATIVE}/dashboard/projects/shop/files"
    async with cluster() as it:
        assert (await it.ask("", "GET", target)).json() == {"items": []}
        files = {"a.yaml": b"password: x", ".env": b"KEY=y"}
        options = {"filename": ("a.yaml", "large.yaml")}
        await apply(it, "", files=files, options=options, folder="/srv/shop")
        answer = await it.ask("", "GET", target)
        assert answer.headers["cache-control"] == "no-store"
        assert answer.json()["items"] == [
            {"path": "/srv/shop/a.yaml", "text": "password: x"},
            {"path": "/srv/shop/large.yaml", "text": None},
        ]
        await it.put(binding("eve", "edit", namespace=""))
        for user in ("vera", "ed", "ada", "eve"):
            assert await it.code(user, "GET", target) == 403


async def test_only_a_command_on_the_host_records_an_owner():
    async with cluster() as it:
        await apply(it, "ed", owner="ed")
        assert stored(it).owner == ""
        await apply(it, "", owner="pi")
        assert stored(it).owner == "pi"


def test_a_record_with_an_owner_is_read_and_written():
    sample = json.loads((FIXTURES / "project-files/v1-owner.json").read_text())
    assert project_record.read(structure_lenient(sample)) == evolve(RECORD, owner="pi")
    assert project_record.document(evolve(RECORD, owner="pi")) == sample

"""The record of who changed an object is invisible, bounded, and causes no write of its own."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Scale
from edgek.cluster.store.edits.authors import NAMES_MAX
from edgek.server.http.messages import Peer, Request
from edgek.server.writers import writer_of
from tests.fakes.store import MemoryStore
from tests.support.benches.historykit import written_by

KEY = ObjectKey("Deployment", "default", "web")


def write(store, writer, change):
    with written_by(writer), store.watch() as watch:
        (written,) = store.commit_now([change])
        return written, [event.author for event in watch.batch_nowait()]


@pytest.fixture
def store():
    made = MemoryStore(clock=lambda: 1000.0)
    made.commit_now([Apply(KEY, {"metadata": {}, "spec": {"replicas": 1}})])
    return made


def test_the_writer_is_in_the_event_and_not_in_the_document(store):
    before = store.get(KEY)
    written, (author,) = write(store, "client/alice", Scale(KEY, 2))
    assert (author.name, author.edited, author.at) == ("client/alice", True, 1000.0)
    assert written.doc["metadata"].keys() == before["metadata"].keys()
    assert written.doc.keys() == before.keys()
    _, (author,) = write(store, "", Scale(KEY, 3))
    assert author.name == ""


def test_another_writer_of_the_same_value_writes_nothing(store):
    write(store, "client/alice", Scale(KEY, 2))
    written, authors = write(
        store, "client/bob", Apply(KEY, {"metadata": {}, "spec": {"replicas": 2}})
    )
    assert (written.changed, authors) == (False, [])


def test_the_names_of_one_object_are_bounded(store):
    for number in range(2, 200):
        _, (author,) = write(store, f"client/{number}", Scale(KEY, number))
    assert author.name == "client/"
    assert sum(n.startswith("by/") for n in store.replica.record(KEY).registers) == NAMES_MAX + 1


@pytest.mark.parametrize(
    ("headers", "name"),
    [
        ({"user-agent": "edgek rollout undo"}, "root with edgek rollout undo"),
        ({"user-agent": "kubectl/v1.34.0 (linux/amd64)"}, "root with kubectl"),
        (
            {"user-agent": "kubectl/v1", "kubectl-command": "kubectl scale"},
            "root with kubectl scale",
        ),
        ({"user-agent": "x\x1b[2J" + "y" * 9000}, "root with x"),
        ({}, "root"),
    ],
)
def test_a_client_is_named_by_user_and_program(headers, name):
    assert writer_of(Request("PUT", "/", headers=headers, peer=Peer(uid=0))) == f"client/{name}"

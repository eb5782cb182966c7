"""The commands that delete a project's volumes ask before they discard a Job's results."""

from unittest.mock import Mock

import pytest

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cli.compose.stopping import down
from edgek.cli.projects import remove
from edgek.client import caller
from edgek.client.console import Undecided
from edgek.procedures import unsent_results
from edgek.procedures.remove import planning, report

DB = {"kind": "PersistentVolumeClaim", "metadata": {"name": "db"}, "spec": {}}


class Removing(Exception):
    """The command has gone past its questions."""


def client_with_sender(claim, phase="Running", node="bench"):
    pod = {
        "metadata": {"name": "fit-0", "namespace": "shop"},
        "spec": {"results": {"claimName": claim, "volume": "out"}, "nodeName": node},
        "status": {"phase": phase},
    }
    return Mock(get=lambda path: {"items": [pod] if path.endswith("/pods") else []})


@pytest.fixture(autouse=True)
def without_removal(monkeypatch):
    monkeypatch.setattr(caller, "current", caller.Caller())  # Importing the CLI's root sets it.
    monkeypatch.setattr(down, "_remove", Mock(side_effect=Removing))
    monkeypatch.setattr(down.services, "listed", lambda _: [])


def test_down_v_asks_only_for_the_volumes_that_it_deletes(monkeypatch):
    monkeypatch.setattr(down, "_load", lambda *_: None)
    monkeypatch.setattr(down, "_has_own_files", lambda *_: True)
    monkeypatch.setattr(down, "delete_all", Mock())
    monkeypatch.setattr(down.volumes, "removable", lambda *_, **__: [DB])

    def take_down(claim, with_volumes=True):
        context = Mock(client=client_with_sender(claim), namespace="shop", dry_run=False)
        down.take_down(context, with_volumes=with_volumes)

    with pytest.raises(Undecided, match=r"have not arrived.*fit-0") as refusal:
        take_down("db")
    assert "&& edgek delete -n shop pvc/db --force" in refusal.value.hint
    with pytest.raises(Removing):
        take_down("other")
    with pytest.raises(Removing):
        take_down("db", with_volumes=False)


def test_project_remove_asks_for_its_volumes_and_its_namespace_despite_yes(monkeypatch):
    going = [PersistentVolumeClaim(metadata=ObjectMeta(namespace="shop", name="db"))]
    monkeypatch.setattr(remove.naming, "project", lambda *_: "shop")
    monkeypatch.setattr(planning, "last_backup", lambda *_: "")
    monkeypatch.setattr(report, "before", lambda *_: [])

    def run(claim, keeps_namespace):
        plan = Mock(project="shop", going=going, keeps_namespace=keeps_namespace)
        monkeypatch.setattr(planning, "make", lambda *_: plan)
        monkeypatch.setattr(remove, "Client", lambda: client_with_sender(claim))
        remove.remove.main(["shop", "--yes"], standalone_mode=False)

    for claim, keeps_namespace in (("db", True), ("other", False)):
        with pytest.raises(Undecided, match=r"have not arrived.*fit-0") as refusal:
            run(claim, keeps_namespace)
        assert "edgek delete pod fit-0 -n shop --force && " in refusal.value.hint
    with pytest.raises(Removing):
        run("other", keeps_namespace=True)


def test_a_placed_pod_counts_although_its_host_has_not_reported_a_start():
    def delete_claim(phase, node):
        client = client_with_sender("db", phase, node)
        claim = ObjectKey("PersistentVolumeClaim", "shop", "db")
        unsent_results.confirm_loss(client, Mock(can_ask=False), [claim], str, dry_run=False)

    with pytest.raises(Undecided, match=r"have not arrived.*fit-0"):
        delete_claim("Pending", "bench")
    delete_claim("Pending", None)
    delete_claim("Succeeded", "bench")
    delete_claim("Failed", "bench")

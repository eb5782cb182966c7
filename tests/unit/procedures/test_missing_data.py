"""A grant that is given again must not create a folder that a service has lost."""

from types import SimpleNamespace

import pytest

from edgek.client.failure import Failure
from edgek.procedures.homes import missing_data


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """A missing folder, in which a pod of this host has a host path."""
    volumes = [{"hostPath": {"path": str(tmp_path / "db/main")}}, {"emptyDir": {}}]
    pod = {"metadata": {"namespace": "shop"}, "spec": {"nodeName": "pi", "volumes": volumes}}
    client = SimpleNamespace(get=lambda _: {"items": [pod]})
    monkeypatch.setattr(missing_data, "Client", lambda: client)
    monkeypatch.setattr(missing_data.cluster, "get", lambda *_: {"node": "pi"})
    monkeypatch.setattr(missing_data, "_used_folders", dict)
    return tmp_path / "db"


def test_a_granted_folder_that_a_pod_mounts_is_not_created_again(folder):
    with pytest.raises(Failure, match="db had the data of shop, and is missing"):
        missing_data.refuse_to_create(folder, [folder])


def test_a_first_grant_and_an_unused_one_may_create_their_folders(folder):
    unused = folder.with_name("unused")
    assert missing_data.refuse_to_create(folder, [folder.parent]) is None
    assert missing_data.refuse_to_create(unused, [unused]) is None

"""What `compose up` refuses before it stops anything."""

from types import SimpleNamespace

import pytest

from edgek.api.kinds.hostports import AS_DOCKER
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, LINKED
from edgek.cli.compose import waiting
from edgek.cli.compose.stopping import lifecycle
from edgek.client.failure import Failure
from edgek.network.ports import listeners
from edgek.procedures.manifests import compose
from edgek.procedures.up import own_folder, ports
from edgek.procedures.up.command import Command, Flags
from edgek.projects.compose import survey
from edgek.projects.compose.host import SOURCE
from edgek.projects.membership import SERVICE


def pod(project, service, port, node="pi"):
    meta = {"name": service, "namespace": project, "labels": {SERVICE: service}}
    meta["annotations"] = {AS_DOCKER: "true"}
    spec = {"nodeName": node, "containers": [{"ports": [{"hostPort": port}]}]}
    return {"metadata": meta, "spec": spec, "status": {"phase": "Running"}}


def client_with(items):
    return SimpleNamespace(remote=False, get=lambda _: {"items": items, "node": "pi"})


def change_port(port, *pods):
    before, after = (
        {"metadata": it["metadata"], "spec": {"template": it}}
        for it in (pod("blog", "web", 80), pod("blog", "web", port))
    )
    previews = [{"kind": "Deployment", "before": before, "after": after}]
    ports.require_free(client_with(pods), "blog", previews)


def test_a_running_service_is_not_replaced_by_one_whose_port_is_taken(monkeypatch):
    programs = [listeners.Listener("TCP", "::", port, 0, port) for port in (22, 83)]
    monkeypatch.setattr(listeners, "sockets", lambda: programs)
    web = pod("blog", "web", 80)
    others = pod("shop", "app", 81), pod("shop", "far", 82, "attic"), pod("blog", "db", 83)
    with pytest.raises(Failure, match="81/TCP of web is in use by app of the project shop"):
        change_port(81, web, *others)
    with pytest.raises(Failure, match="22/TCP of web is in use by a program on pi"):
        change_port(22, web, *others)
    change_port(82, web, *others)
    change_port(83, web, *others)
    change_port(81, *others)  # Nothing runs that the apply could take down.
    web["spec"]["hostNetwork"] = True
    change_port(22, web)  # That program may be the service itself.


def test_a_new_folder_with_the_same_file_is_not_taken_for_a_renamed_one(tmp_path, monkeypatch):
    marks = {FOLDER: f"{tmp_path}/gone/data", FOLDER_NODE: "pi", SOURCE: "data"}
    claim = {"metadata": {"name": "folder-data", "annotations": marks}, "spec": {}}
    client = SimpleNamespace(get=lambda path: {"items": [claim] if "/gone/" in path else []})
    (here := tmp_path / "new").mkdir()
    monkeypatch.setattr(own_folder, "_with_same_files", lambda *_: ["gone"])
    monkeypatch.setattr(compose, "local_node", lambda: "pi")
    up = Command(client, None, "new", "new", str(here), Flags(), dry_run=False)
    mounts = [{"type": "bind", "source": "./data", "target": "/data"}]
    project = SimpleNamespace(doc={"services": {"web": {"volumes": mounts}}})
    own_folder.require(up, project, ())
    (here / "data").mkdir()
    with pytest.raises(Failure, match="the folder of gone is"):
        own_folder.require(up, project, ())


@pytest.mark.parametrize("more", [{}, {FOLDER_NODE: "pi"}])
def test_a_claim_that_an_editor_calls_linked_is_passed_over(more):
    marks = {SOURCE: "data", LINKED: "true", **more}
    claim = {"metadata": {"name": "mine", "annotations": marks}, "spec": {}}
    assert not survey.folder_claims(lambda *_: [], [claim])


def test_start_replaces_only_the_chosen_pods_that_cannot_start(monkeypatch):
    reports = [SimpleNamespace(kind="Deployment", idle_pods=["web", "other"])]
    deleted = []
    monkeypatch.setattr(waiting, "current", lambda _: reports)
    monkeypatch.setattr(waiting, "start_anew", lambda _, names: deleted.extend(names))
    chosen = SimpleNamespace(pods=[pod("blog", "web", 80), pod("blog", "running", 81)])
    lifecycle._replace_waiting_pods(SimpleNamespace(dry_run=True), [chosen])
    assert deleted == []
    lifecycle._replace_waiting_pods(SimpleNamespace(dry_run=False), [chosen])
    assert deleted == ["web"]

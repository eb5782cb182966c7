"""What `ps`, `ls`, `kill` and `run` say of containers that do not simply run."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import listing
from edgek.cli.compose.programs import run
from edgek.cli.compose.stopping import lifecycle
from edgek.client.failure import Failure
from edgek.procedures.manifests import compose, lacking_grants
from edgek.procedures.up.command import Command, Flags
from edgek.projects.compose.one_off import Mount
from edgek.projects.membership import ONE_OFF, SERVICE


def pod(labels, **status):
    meta = {"name": "p", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z", "labels": labels}
    return {
        "metadata": meta,
        "spec": {"nodeName": "one", "containers": [{"name": "my-app", "image": "app"}]},
        "status": {"containerStatuses": [{"name": "my-app", **status}]},
    }


@pytest.fixture
def context(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").write_text("services:\n  my_app: {image: app}\n")
    return ComposeContext({"project_name": "shop"})


def serve(context, pod, unreachable=()):
    """Answer the requests for a project with this one pod."""
    (label,) = pod["metadata"]["labels"]
    lists = {"projects": [{"name": "shop"}], f"pods?labelSelector={label}": [pod]}

    def get(path):
        if "/deployments?" in path and label == SERVICE:
            return {"items": [{"metadata": pod["metadata"], "spec": {"template": pod}}]}
        items = next((items for end, items in lists.items() if path.endswith(end)), [])
        return {"items": items, "unreachable": unreachable}

    context.client = SimpleNamespace(get=get)


def output(context, verb, *arguments):
    return CliRunner().invoke(verb, arguments, obj=context, catch_exceptions=False).output


@pytest.mark.parametrize(
    ("away", "status", "state"),
    [("one", "Unknown (host one is unreachable)", "unknown"), ("two", "Up ", "running")],
)
def test_only_a_reachable_host_has_running_containers(context, away, status, state):
    serve(context, pod({SERVICE: "my-app"}, state={"running": {}}), [away])
    assert status in output(context, listing.ps)
    assert f"{state}(1)" in output(context, listing.ls)
    assert ("my-app" in output(context, listing.ps, "--status=running")) == (state == "running")


def test_a_one_off_has_the_name_of_a_service_that_was_never_created(context):
    serve(context, pod({ONE_OFF: "my-app"}, state={"waiting": {"reason": "WaitingForClient"}}))
    words = output(context, listing.ps, "-a").splitlines()[1].split()
    assert words[2:5] == ["(the", "image's)", "my_app"]
    assert words[-1] == "Created"


def test_kill_says_that_a_restarting_service_missed_the_signal(context):
    serve(context, pod({SERVICE: "my-app"}, lastState={"terminated": {"exitCode": 1}}))
    said = output(context, lifecycle.kill, "-s", "HUP")
    assert "did not get HUP" in said
    assert "Killed" not in said


def test_run_does_not_go_on_without_the_grant_for_its_folder(context, tmp_path, monkeypatch):
    host = SimpleNamespace(folders={}, keeps_owners=lambda path: False)
    monkeypatch.setattr(compose, "local_node", lambda: "one")
    context.reader.hosts["shop"] = host
    monkeypatch.setattr(lacking_grants, "find", lambda *_: ["the grant"])
    up = Command(None, context.reader, "shop", "shop", ".", Flags(), dry_run=False)
    mount = Mount(source={"hostPath": {"path": str(tmp_path)}}, target="/backup")
    with pytest.raises(Failure, match="the grants were not given"):
        run._offer_folders(up, [mount])

"""What the owner of a project reads about its folders and volumes, and the next step."""

import re
from pathlib import Path

import pytest
from attrs import evolve

from edgek.api.answers.messages import lines
from edgek.api.core import Node
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.controllers.storage import losses
from edgek.host.mounts.folders import Folder
from edgek.projects.compose.host import SOURCE
from edgek.status.behaviours.registry import summary
from edgek.status.words.translate import message_of
from tests.support.command_lines import check
from tests.support.objects import storagekit as kit

PATH = "/srv/blog/data"


def site():
    cluster = kit.three_nodes()
    labels = {COMPOSE_PROJECT: "default"}
    marks = {FOLDER: PATH, FOLDER_NODE: "n1", SOURCE: "data"}
    mount = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    pod = {"containers": [{"name": "app", "image": "app:1"}], "volumes": [mount]}
    cluster.apply(kit.claim_yaml(meta={"labels": labels, "annotations": marks}))
    cluster.apply(kit.manifest("Pod", "app", spec=pod))
    cluster.serve()
    return cluster


def told(cluster):
    every = summary(cluster.snapshot, cluster.now).causes
    (cause,) = (it for it in every if it.source.kind == "PersistentVolumeClaim")
    message = message_of(cause, cluster.snapshot, cluster.now)
    text = "\n".join(lines(message, with_choices=True))
    assert not re.search(r"\b(pod|claim|pvc?|node)s?\b", text), text
    for step in message["steps"]:
        check(step["command"])
    return message


def report(cluster, problem, reason):
    (volume,) = kit.volumes(cluster)
    entry = {"name": volume.key.name, "path": PATH, "problem": problem, "problemReason": reason}
    kit.report(cluster, "n1", volumes=[entry])


@pytest.mark.parametrize("earlier", [[], [losses.EMPTIED]])
def test_after_a_recovery_the_next_step_is_to_accept_it(earlier):
    cluster = site()
    for at, reason in enumerate([*earlier, ""]):
        loss = losses.Loss("it was changed", 100, 200 + at, "n1", "old", reason=reason)
        cluster.commit(*losses.report(kit.claim(cluster), loss))
    assert told(cluster)["command"] == "edgek project dismiss default"


def test_a_missing_folder_is_named_as_in_the_file():
    cluster = site()
    report(cluster, f"{PATH} is missing, although pods have used it", "FolderMissing")
    message = told(cluster)
    assert message["happened"].startswith(f"The folder ./data of default is missing at {PATH}")
    assert message["next"] == "put it back."
    assert message["steps"][-1]["host"] == "n1"


@pytest.mark.parametrize(
    ("granted", "command"),
    [
        ("/srv/blog", "edgek compose up -d"),
        ("/srv/other", f"sudo edgek host folder {PATH} --keep-owners"),
    ],
)
def test_a_closed_folder_is_advised_no_grant_that_it_has(granted, command):
    cluster = site()
    report(cluster, f"{PATH}: Permission denied", "PathDenied")
    node, grant = cluster.snapshot.get(Node, "", "n1"), Folder(Path(granted), 0, (0,), (0,), "/")
    cluster.snapshot.put(evolve(node, status=evolve(node.status, grants=(grant.grant(),))))
    message = told(cluster)
    assert (message["command"], message["steps"][0]["host"]) == (command, "n1")

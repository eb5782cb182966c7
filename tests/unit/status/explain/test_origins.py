"""A next step changes the source of the object."""

import json
import re

import pytest

from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.cluster.store.api import Apply
from edgek.projects import origins
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied
from edgek.status.behaviours.registry import summary
from tests.support.objects.storagekit import three_nodes
from tests.unit.status.behaviours.delivered.case import WARNING, every_case

WEB = ObjectKey("Deployment", "default", "web")
EDIT = Step("correct the image's name:", command("edit", WEB))
CHANGES = re.compile(r"edgek (edit|set|patch|scale) ")
CASES = [
    case
    for case in every_case()
    if case.state in ("Unsettled", WARNING) and (CHANGES.search(case.remedy) or case.kind == "Pod")
]


def drop(cluster, *keys, node="n2", folder="/etc/edgek", held=(), file="web.yaml", **data):
    applied = Applied(file, "hash", "1", dict.fromkeys(keys, "uid"), frozenset(held))
    doc = records.document(node, applied, folder)
    doc["data"] |= data
    cluster.commit(Apply(records.key_of(node, file), doc))


def text(cluster, step=EDIT):
    return origins.at_source(step, cluster.snapshot).text()


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.kind}-{case.words}")
def test_no_step_changes_an_object_from_a_file_and_no_cause_gets_a_new_id(case):
    cluster = three_nodes()
    case.healthy(cluster)
    case.broken(cluster)
    before = summary(cluster.snapshot, cluster.now)
    kinds = (kind.cls for kind in KINDS.kinds if kind.name != "Event")
    every: list[Object] = [it for cls in kinds for it in cluster.snapshot.list(cls)]
    absent = ObjectKey("ConfigMap", "default", "db")  # One case only says that it lacks a key.
    drop(cluster, absent, *(it.key for it in every if not it.metadata.controller_ref()))

    after = summary(cluster.snapshot, cluster.now)

    assert after.alarms() == before.alarms()
    for old, new in zip(before.causes, after.causes, strict=True):
        assert not CHANGES.search(new.remedy)
        if CHANGES.search(old.remedy) or "apply it again" in old.remedy:
            assert "on host n2, " in new.remedy
            assert " in /etc/edgek/web.yaml" in new.remedy


def test_a_file_in_git_is_named_with_its_source():
    cluster = three_nodes()
    drop(cluster, WEB, node="", folder="", file="GitSource site", files=f"\n{WEB}\tapps/web.yaml")
    assert (
        text(cluster) == "correct the image's name in apps/web.yaml of GitSource site, and push it"
    )


def test_each_host_that_has_the_file_is_named():
    cluster = three_nodes()
    drop(cluster, WEB, node="n1", folder="")  # as an earlier release records it
    drop(cluster, WEB, node="n2")
    assert text(cluster) == (
        "on host n1, correct the image's name in web.yaml of the manifests folder "
        "(and in /etc/edgek/web.yaml on host n2)"
    )


def test_a_patch_still_says_what_to_change():
    cluster = three_nodes()
    drop(cluster, WEB)
    patch = json.dumps({"spec": {"paused": False}})
    assert text(cluster, Step("if you meant that:", command("patch", WEB, "-p", patch))) == (
        f"if you meant that, on host n2, change {WEB} in /etc/edgek/web.yaml, "
        f"as the patch {patch} does"
    )


def test_an_object_that_no_file_lists_is_edited():
    cluster = three_nodes()
    drop(cluster, WEB, WEB._replace(name="web-2"), held=[WEB])
    assert text(cluster) == EDIT.text()

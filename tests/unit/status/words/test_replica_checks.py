"""What the owner of a project reads about the checks of its replica, and when they are due."""

import json
import os
import re
import subprocess
from urllib.parse import quote

import orjson
import pytest
from attrs import evolve

from edgek.api.answers.messages import lines
from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolume import CREATED
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from edgek.controllers.claims.replica_checks import WEEK_S, due_in_s
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.status.behaviours.registry import summary
from edgek.status.explain.volumes import replica_checks
from edgek.status.notifications.messages import Message, render
from edgek.status.words.translate import message_of
from tests.support.objects import storagekit as kit
from tests.support.objects.compose import Result
from tests.support.services.webhook import notifier

FILE = """
name: default
services:
  app: {image: "app:1", restart: always, volumes: ["rows:/rows"]}
volumes: {rows: {}}
"""
KEY = ObjectKey("VolumeReplica", "default", "rows")


def site(*names, **check):
    """The volume is on n2 and its replica on n1, where these files differ."""
    cluster = kit.three_nodes()
    cluster.apply(*map(json.dumps, Result(FILE, node="n2").docs.values()))
    cluster.serve()
    (volume,) = kit.volumes(cluster)
    cluster.commit(*edit(volume, with_annotations(volume, {CREATED: "true"})))
    cluster.apply(kit.manifest(KEY.kind, "rows", "edgek.dev/v1", spec={"claimName": "rows"}))
    copy = {"node": "n1", "time": times.epoch_to_wire(cluster.now), "epoch": volume.epoch()}
    differing = [{"path": quote(os.fsencode(name))} for name in names]
    status = {"node": "n1", "copy": copy, "check": copy | {"differing": differing} | check}
    cluster.commit(PutStatus(KEY, status))
    return cluster


def causes(cluster):
    return [c for c in summary(cluster.snapshot, cluster.now).causes if c.state == "Unsettled"]


def told(cluster):
    (cause,) = causes(cluster)
    return evolve(cause, message=message_of(cause, cluster.snapshot, cluster.now))


def why(cluster):
    return list(replica_checks.lines(cluster.snapshot.find(KEY), cluster.snapshot, cluster.now))


@pytest.mark.parametrize(
    "name", ["a.jpg", "the pod; to go, or $(id)", "it's `id`\\", "\x1b[2J\n\udcff\u202e", "é/ü"]
)
def test_a_files_name_stays_text_and_a_shell_gets_it_as_it_is(name):
    message = told(site(name)).message

    assert all(line.isprintable() for line in lines(message, with_choices=True))
    script = f'edgek() {{ printf "%s\\0" "$@"; }}; {message["command"]}'
    words = subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout
    expected = f"project\0restore\0default\0replica-n1\0--file\0rows:{name}\0"
    assert words == os.fsencode(expected)
    (choice,) = message["choices"]
    assert re.search(r"`edgek annotate volumereplica/rows edgek.dev/copy-anew-\w+=true`", choice)


@pytest.mark.parametrize("name", ["Ann's.jpg", "it's `id`\\", "\x1b[2J\n\udcff\u202e"])
def test_a_program_that_runs_a_steps_words_passes_the_name_as_it_is(name, tmp_path):
    (tmp_path / "edgek").write_text('#!/bin/sh\nprintf "%s\\0" "$@"\n')
    (tmp_path / "edgek").chmod(0o755)
    argv = json.loads(orjson.dumps(told(site(name)).message["steps"][0]["command"]))

    path = {"PATH": f"{tmp_path}:{os.defpath}"}
    words = subprocess.run(argv, env=path, capture_output=True, check=True).stdout

    assert words.split(b"\0")[-2] == os.fsencode(f"rows:{name}")


def test_a_notification_names_the_file_and_the_step():
    cause = told(site("2019/a.jpg"))
    news = Message(id="x", state="Unsettled", node="n1", at=0.0, causes=[cause], new={cause.id})

    text = json.loads(render(structure_lenient(notifier()).spec, news).body)["text"]

    assert "rows/2019/a.jpg differs from its replica on host n1" in text
    assert "edgek project restore default replica-n1 --file rows:2019/a.jpg" in text


def test_why_has_the_age_and_each_further_finding_with_its_own_steps():
    cluster = site("a", "b", damage="'c' is missing", unnamed=2, files=7)

    age, second, damage, more = why(cluster)

    assert "has 3 more findings" in told(cluster).reason
    assert age == "it was checked 0s ago, against its listing and by the contents of 7 files"
    assert "--file rows:b`" in second
    assert re.search(r"copy-anew-\w+", second)[0] not in told(cluster).remedy
    assert "'c' is missing" in damage
    assert more.startswith("2 more files differed")


@pytest.mark.parametrize("former", [{"node": "n3"}, {"epoch": 0}])
def test_the_findings_of_a_former_copy_do_not_count(former):
    cluster = site("a", **former)

    assert not causes(cluster)
    assert "has not been checked yet" in why(cluster)[0]


def test_a_check_is_due_after_a_week_and_a_wrong_clock_does_not_put_it_off_for_long():
    cluster = site()
    replica = cluster.snapshot.find(KEY)
    last = times.to_epoch(replica.status.check.time)

    due = [due_in_s(replica, last + weeks * WEEK_S) / WEEK_S for weeks in (0, 0.75, 1, 3, -50)]

    assert due == [1, 0.25, 0, 0, 0]

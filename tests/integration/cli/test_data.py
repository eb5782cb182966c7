"""`edgek data --waive`, and what `apply` says of a claim that takes the place of another."""

import json
import re
import shlex

from edgek.cli.inspect import data
from edgek.cli.objects import renames
from tests.support.objects.storagekit import claim_yaml
from tests.support.objects.verdicts import running, verdict
from tests.support.server.command import edgek  # noqa: F401
from tests.support.storage.offsitekit import writer
from tests.unit.status.behaviours.delivered.cases_protection import app, replica, schedule


async def test_waivers_add_up_and_the_list_shows_them(edgek):  # noqa: F811
    pod = json.dumps(writer("/srv/a", "/srv/b", "/srv/c", nodeName="n1"))
    await edgek("apply", "-f", "-", stdin=pod.encode())
    await edgek("data", "--waive", "/srv/a")
    assert "waives /srv/a, /srv/b" in await edgek("data", "--waive", "/srv/b")
    assert "an absolute path" in await edgek("data", "--waive", "srv/c", code=1)
    assert "./c is none" in await edgek("data", "--waive", "./c", code=1)
    rows = (await edgek("data")).splitlines()[1:4]
    assert ["waived" in row for row in rows] == [True, True, False]


async def test_the_printed_commands_are_accepted(edgek):  # noqa: F811
    """The agent here runs no controller, so the remedies come from a cluster in memory."""
    claims = claim_yaml(), claim_yaml("logs")
    await edgek("apply", "-f", "-", stdin=schedule().encode())
    remedy = verdict(running(app("/srv/it's"), schedule())).remedy
    for line in re.findall("`edgek ((?:patch|data) .*?)`", remedy):
        await edgek(*shlex.split(line))
    assert "/srv/it's" in await edgek("get", "backupschedule/nightly", "-o", "json")
    assert "/srv/it's" in await edgek("get", "workloadpolicy/unprotected", "-o", "json")
    remedy = verdict(running(*claims, app("data", "logs"), replica("data"))).remedy
    text, line = re.search(r"`echo '(.*?)' \| edgek (.*?)`", remedy).groups()
    assert "logs created" in await edgek(*line.split(), stdin=text.encode())


def test_apply_finds_the_warning_by_its_successor_whatever_it_says():
    class Client:
        def get(self, path):
            cause = {"state": "Warning", "kind": "PersistentVolumeClaim", "namespace": "blog"}
            successor = {"namespace": "site", "name": "db"}
            return {"causes": [cause | {"name": "db", "reason": "other", "successor": successor}]}

    assert renames.lines(Client(), [{"namespace": "site", "name": "db"}])
    assert not renames.lines(Client(), [{"namespace": "site", "name": "db2"}])


def test_apply_ignores_the_text_of_a_cause_whose_successor_is_null():
    class Client:
        def get(self, path):
            cause = {"state": "Warning", "kind": "Pod", "namespace": "site", "name": "db"}
            reason = "it cannot read the new claim site/db yet"
            return {"causes": [cause | {"reason": reason, "successor": None}]}

    assert not renames.lines(Client(), [{"namespace": "site", "name": "db"}])


def test_apply_repeats_only_the_warning_about_its_new_claims():
    class Client:
        def get(self, path):
            cause = {"state": "Warning", "kind": "PersistentVolumeClaim", "namespace": "blog"}
            reason = "nothing uses its data, and the new claim site/{} has taken its place"
            causes = [cause | {"name": "other", "reason": "it is full", "successor": None}]
            for name in ("db", "db2"):
                new = {"namespace": "site", "name": name}
                causes += [cause | {"name": name, "reason": reason.format(name), "successor": new}]
            return {"causes": causes}

    said = "\n".join(renames.lines(Client(), [{"namespace": "site", "name": "db"}]))
    assert ("site/db " in said, "db2" in said, "full" in said) == (True, False, False)


async def test_places_are_left_out_of_restore_points_and_included_again(edgek):  # noqa: F811
    await edgek("apply", "-f", "-", stdin=f"{claim_yaml()}\n---\n{app('data', '/srv/a')}".encode())
    await edgek("data", "--leave-out", "/srv/a/", "--leave-out", "data/it's here/")
    assert "no place" in await edgek("data", "--leave-out", "/srv/b", code=1)
    assert "CLAIM/PATH" in await edgek("data", "--leave-out", "data/../x", code=1)
    assert "whole place" in await edgek("data", "--leave-out", "data/x", "--once", code=1)
    listing = await edgek("data")
    commands = re.findall("run: edgek (data .*)", listing)
    assert (len(commands), "waived" in listing) == (2, False)
    for line in commands:
        await edgek(*shlex.split(line))
    assert "leaves out nothing" in await edgek("data", "--include", "/srv/a", code=1)


def test_a_path_in_a_projects_folder_is_stored_by_its_claim(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    places = [{"name": "folder-data", "claim": True, "path": str(tmp_path / "data")}]
    names = [data._name_of(word, places) for word in ("./data/library/", "data", "./database")]
    assert names == ["folder-data/library", "folder-data", ""]

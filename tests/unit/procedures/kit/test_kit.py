"""The recovery kit's format, and what a restore does about folders that are still there."""

import os
import textwrap
from types import SimpleNamespace

import pytest

from edgek.client.failure import Failure
from edgek.controllers.storage import losses
from edgek.procedures.backups import survivors
from edgek.procedures.kit import kit_plan, kits, restore, site
from edgek.procedures.kit.kit_point import PointChoice
from edgek.projects.compose.services.placement import _near
from edgek.storage.backup import new_host
from edgek.storage.backup import plan as planning
from edgek.storage.backup.new_host import Data
from edgek.storage.layout.on_disk import COPIES
from tests.support.paths import FIXTURES
from tests.support.storage.offsitekit import static_claim

FIXTURE = FIXTURES / "kit" / "v1.txt"
TEXT = FIXTURE.read_text()
TAKEN_AT = 1_000_000


def test_format_1_opens():
    found = kits.read(FIXTURE)
    assert found[:3] == ("sftp:pi@nas.example:backups", "offsite", "5f" * 32)
    assert found.secret["RESTIC_PASSWORD"] == "0123-correct_horse"
    assert found.secret["identity"].splitlines()[1:3] == ["b3BlbnNzaC1rZXk", "bm90IGEga2V5"]


@pytest.mark.parametrize("password", ["007", "no", "a: #b", "'", "zwölf\tx\xa0y", "a\n b", "~"])
def test_any_password_comes_back(password):
    saved = kits.read(FIXTURE)._replace(secret={"RESTIC_PASSWORD": password})
    assert kits.decode(kits.encode(saved), "kit") == saved


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_copy_from_windows_opens(encoding):
    assert kits.decode(TEXT.replace("\n", " \r\n").encode(encoding), "kit") == kits.read(FIXTURE)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_a_copy_in_another_encoding_is_refused_with_that_cause(encoding):
    with pytest.raises(Failure, match="zero bytes, as in UTF-32"):
        kits.decode(TEXT.encode(encoding), "kit")


@pytest.mark.parametrize(
    "text",
    [
        f"Hello Ann,\nthe kit: [keep it\n\n{TEXT}\n-- \nBob, from my café: a phone",
        textwrap.indent(TEXT, "> ", lambda _: True),
        textwrap.indent(TEXT, "    "),
        "\n".join(textwrap.fill(line, 40, break_long_words=False) for line in TEXT.splitlines()),
        "\n".join(map(str.strip, TEXT.splitlines())),
        TEXT.replace("'1'", "‘1’"),
    ],
    ids=["letter", "quoted", "indented", "wrapped", "unindented", "curly"],
)
def test_a_copy_from_a_mail_opens(text):
    assert kits.decode(text.encode(), "kit") == kits.read(FIXTURE)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (TEXT[: TEXT.index("_horse")], "incomplete"),
        (TEXT.replace("kit: '1'", "kit: '2'"), "unknown format"),
        (TEXT.replace("_horse", "_horse: ["), "line 16 cannot be read"),
        ("0123-correct_horse", "no recovery kit"),
    ],
)
def test_a_damaged_kit_is_refused_and_not_quoted(text, words):
    with pytest.raises(Failure, match=words) as failure:
        kits.decode(text.encode(), "kit")
    assert "correct" not in str(failure.value)


@pytest.mark.parametrize("was_suspended", [False, True])
def test_backups_go_on_unless_they_were_suspended(monkeypatch, was_suspended):
    stored = []
    monkeypatch.setattr(site, "every", lambda *_: stored)
    monkeypatch.setattr(site, "create", lambda _, doc: stored.append(doc))
    monkeypatch.setattr(site, "patch", lambda *words: stored[0]["spec"].update(words[-1]["spec"]))
    head = {"apiVersion": "edgek.dev/v1", "kind": "BackupSchedule", "metadata": {"name": "offsite"}}
    found = SimpleNamespace(
        objects=[head | {"spec": {"repository": "/r", "suspend": was_suspended}}]
    )
    for _ in range(2):
        (line,) = restore.resume_backups(None, found, kits.read(FIXTURE), is_changed=False)
        (schedule,) = stored
        assert (bool(schedule["spec"]["suspend"]), "suspended" in line) == (was_suspended,) * 2
        schedule["spec"]["suspend"] = True  # as an unready restore of 2026.12.4 has left it


def test_the_loss_begins_at_the_oldest_project_of_the_backup():
    header = {"created": "1970-01-01T00:02:00Z"}
    assert kit_plan.oldest_time(header) == 120
    header["projectTimes"] = ["1970-01-01T00:03:00Z", "1970-01-01T00:01:00Z"]
    assert kit_plan.oldest_time(header) == 60


def folder(top, name, *, age_s, size=1 << 20, read_only=False):
    """A folder of the project `blog`, whose backup has 1 MiB."""
    (top / name).mkdir()
    (top / name / "file").write_bytes(os.urandom(size))
    os.utime(top / name / "file", (0, TAKEN_AT - age_s))
    return Data(name, "blog", name, "old", 1 << 20, read_only, str(top / name), "", str(top), "")


def kept(*data, wish=None):
    found = kit_plan.kept_folders(survivors.find(data), {"blog": TAKEN_AT}, wish)
    return [each.data.claim for each in found]


@pytest.mark.parametrize(("preferred", "expected"), [("cellar", "new"), ("attic", "attic")])
def test_a_service_prefers_the_new_host_as_up_would_write_it(preferred, expected):
    def service(node):
        return {"kind": "Deployment", "spec": {"template": {"spec": {"affinity": _near(node)}}}}

    assert new_host.pinned_here(service(preferred), {"cellar"}, "new") == service(expected)


def test_one_newer_folder_keeps_those_beside_it(tmp_path):
    data = folder(tmp_path, "db", age_s=-60), folder(tmp_path, "uploads", age_s=60)
    assert (kept(*data), kept(*data, wish="replace")) == (["db", "uploads"], [])


def test_a_fresh_clone_does_not_pass_for_newer_data(tmp_path):
    config = folder(tmp_path, "config", age_s=-60, read_only=True)
    data = folder(tmp_path, "db", age_s=-60, size=1), folder(tmp_path, "uploads", age_s=60)
    assert (kept(config, *data), kept(*data, wish="keep")) == (["config"], ["db", "uploads"])


def test_a_later_point_of_the_claim_shows_that_it_may_have_been_updated(tmp_path):
    (survivor,) = survivors.find([folder(tmp_path, "db", age_s=-60)])
    for name, age_s in (("own-old", 60), ("other-new", -60), ("own-new", -60)):
        assert not survivors.has_point_since(survivor, "own", TAKEN_AT)
        (tmp_path / COPIES / f"snapshot-{name}").mkdir(parents=True)
        os.utime(tmp_path / COPIES / f"snapshot-{name}", (0, TAKEN_AT - age_s))
    assert survivors.has_point_since(survivor, "own", TAKEN_AT)


def test_setting_aside_replaces_no_earlier_folder(tmp_path):
    for _ in range(2):
        survivors.set_aside(*survivors.find([folder(tmp_path, "db", age_s=60)]))
    assert [path.name for path in tmp_path.glob("db.before-restore-*/*")] == ["file"] * 2


@pytest.mark.parametrize("project", [True, False])
def test_a_claim_goes_on_with_its_surviving_folder(project):
    docs = static_claim(project=project)
    item = {"name": "disk", "namespace": "default", "claim": "data", "node": "old"}
    (data,) = new_host.data_of(docs, [item], {"/srv": "/mnt"})
    plan = planning.make(
        new_host.on_surviving_folder(docs, data, "new"),
        node="new",
        namespace="",
        with_data=(),
        existing=lambda _: None,
        directory=lambda *_: "/volumes",
        token="t",
    )
    place = {"/mnt/app/data", "new"}
    (holder,) = (doc for doc in plan.documents() if place <= set(planning.strings(doc)))
    assert holder["kind"] == ("PersistentVolumeClaim" if project else "PersistentVolume")
    assert (plan.filled, plan.warnings) == ({}, [])


def test_an_earlier_loss_is_one_line_of_its_project_and_no_warning():
    _, claim, _ = static_claim(marks=losses.marks(losses.Loss("it failed over", 60, 120)))
    other = {**claim, "metadata": {**claim["metadata"], "name": "more"}}
    without_data = {"kind": "Deployment", "metadata": {"namespace": "sample"}}
    found = SimpleNamespace(objects=[claim, other, without_data])
    warnings = [*planning._losses(claim), *planning._losses(other), "another"]
    assert kit_plan._still_news(warnings, (), found) == ["another"]
    project, line = kit_plan._project_lines(found, (), (), (), (), {})
    assert project == "default:"
    assert "writes from 1970-01-01T00:01:00Z to 1970-01-01T00:02:00Z were undone or lost" in line


@pytest.mark.parametrize("present", [{}, {"edgek.dev/restoring": "new --kit /b"}])
def test_the_mark_of_an_earlier_restore_does_not_come_back(present):
    def system(marks):
        meta = {"name": "kube-system", "uid": "uid", "annotations": marks}
        return {"apiVersion": "v1", "kind": "Namespace", "metadata": meta}

    plan = planning.make(
        [system({"edgek.dev/restoring": "old --kit /a", "edgek.dev/restoring-without": "blog"})],
        node="new",
        namespace="",
        with_data=(),
        existing=lambda _: system(present),
        directory=lambda *_: "/volumes",
        token="t",
    )
    assert [doc["metadata"]["annotations"] for doc in plan.documents()] == [present]


def test_the_plan_has_the_size_of_the_snapshot_if_the_last_measurement_was_lower():
    names = "grown", "small-files", "of-release"
    data = [Data(name, "blog", name, "old", 4096, False, "", "", "", "") for name in names]
    backup = SimpleNamespace(volumes=[{"name": name, "snapshot": name} for name in names])
    choice = PointChoice({"sizes": {"grown": "9000000:5000000", "small-files": "7:7"}}, backup, [])
    sized = kit_plan.with_saved_sizes(data, choice)
    assert [each.size_bytes for each in sized] == [5_000_000, 4096, 4096]

"""How `edgek project` reads times, finds a folder's project, and compares a project's files."""

import time
from datetime import datetime

import pytest

from edgek.cli import naming
from edgek.cli.projects import listing
from edgek.client.failure import Failure
from edgek.procedures import local_time
from edgek.procedures.move import report
from edgek.procedures.restore import own_files, rewind

NOW = datetime.fromisoformat("2026-10-26T09:30:00+01:00")  # the Monday after summer time


@pytest.fixture
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("yesterday 18:00", "2026-10-25 18:00:00 CET"),
        ("Yesterday at 6 PM", "2026-10-25 18:00:00 CET"),
        ("18:00", "2026-10-25 18:00:00 CET"),
        ("9am", "2026-10-26 09:00:00 CET"),
        ("today", "2026-10-26 09:30:00 CET"),
        ("sat noon", "2026-10-24 12:00:00 CEST"),
        ("last monday", "2026-10-19 23:59:59 CEST"),
        ("Dec 24, 8:15", "2025-12-24 08:15:00 CET"),
        ("2026-10-01", "2026-10-01 23:59:59 CEST"),
        ("2026-10-01 06:30pm", "2026-10-01 18:30:00 CEST"),
        ("2026-10-25T00:30:00Z", "2026-10-25 02:30:00 CEST"),
        ("2026-10-25 01:30 UTC", "2026-10-25 02:30:00 CET"),
        ("2026-10-26 08:00:00 +03", "2026-10-26 06:00:00 CET"),
        ("an hour ago", "2026-10-26 08:30:00 CET"),
        ("1h30m ago", "2026-10-26 08:00:00 CET"),
    ],
)
def test_a_time_is_local_and_what_is_shown_can_be_read(in_berlin, text, shown):
    moment = local_time.parse(text, NOW)
    assert local_time.show(moment) == shown
    assert local_time.parse(shown, NOW) == moment


@pytest.mark.parametrize(
    "text",
    [
        "",
        "18",
        "3 ago",
        "25:00",
        "01/02/2026",
        "today 23:00",
        "2026-01-01 10:00 PST",
        "9" * 30 + "d ago",
        "9999-12-31 23:59:59 UTC",
        "9999-12-31T23:59:59-12:00",
    ],
)
def test_an_unclear_or_future_time_is_refused(in_berlin, text):
    with pytest.raises(Failure):
        local_time.parse(text, NOW)


def test_the_nearest_folder_names_the_project_even_with_a_broken_file(tmp_path):
    inner = tmp_path / "My_Blog"
    (inner / "data").mkdir(parents=True)
    applied = [{"name": "home", "folder": str(tmp_path)}]
    assert naming.of_folder(inner / "data", applied) == "home"
    (inner / "compose.yaml").write_bytes(b"services: [\xff")
    assert naming.of_folder(inner / "data", applied) == "my-blog"
    (inner / "compose.yaml").write_text("name: 'wiki' # ours\nservices: [")
    assert naming.of_folder(inner, applied) == "wiki"
    (inner / ".env").write_text("COMPOSE_PROJECT_NAME=home\n")
    with pytest.raises(Failure, match="home was applied from"):
        naming.of_folder(inner, applied)
    with pytest.raises(Failure, match="home and test"):
        naming.of_folder(tmp_path, [*applied, {"name": "test", "folder": str(tmp_path)}])


def test_differing_lines_are_named_without_their_values():
    old = "web:\n  image: a:1\n  environment:\n    - KEY=one\n  init: true\n"
    new = "# note\nweb:\n  image: a:2\n  environment:\n    - KEY=two\n"
    assert own_files.compare("compose.yaml", old, new) == [
        "compose.yaml:3: image is a:2, and was a:1",
        "compose.yaml:5: KEY differs",
        "compose.yaml:6: init was removed",
    ]
    assert own_files.compare(".env", 'A=1\nKEY="x\nb25l=1"\n', 'B=2\r\nKEY="x\ndHdv=1"\n') == [
        ".env:1: B is new",
        ".env:2: KEY differs",
        ".env: A was removed",
    ]
    assert own_files.compare(".env", "A=1", 'A="open') == [".env:1: this line differs"]


def test_a_point_without_files_is_compared_by_its_images():
    saved = [{"workload": name, "image": f"{name}:1"} for name in "abc"]
    applied = [{"workload": image[0], "image": image} for image in ("a:2", "b:2", "c:1", "d:1")]
    texts = {"compose.yaml": "a:\n  image: a:2\nb:\n  image: b:${TAG}\n"}
    assert list(own_files.changed_images(applied, saved, texts)) == [
        "compose.yaml:2: image is a:2, and was a:1",
        "b: image is b:2, and was b:1",
    ]


def test_files_are_missing_only_from_a_folder_that_this_machine_has(tmp_path):
    (tmp_path / "compose.yaml").touch()
    names = {"compose.yaml", ".env"}
    assert own_files.absent(str(tmp_path), names) == [str(tmp_path / ".env")]
    assert own_files.absent(str(tmp_path / "elsewhere"), names) == []


def test_a_restore_says_how_to_get_a_missing_file_back():
    result = dict.fromkeys(("alreadyRestored", "notes", "differences", "undoCommand"), ())
    result |= {"project": "blog", "point": {"name": "p", "takenAt": "2026-11-25T03:00:00Z"}}
    text = "\n".join(
        rewind.result_lines({**result, "confirmed": False, "missingFiles": ["/my blog/.env"]})
    )
    assert "run: edgek project restore blog p --file '/my blog/.env'\n" in text


def test_no_file_is_read_through_a_link(tmp_path):
    (tmp_path / "private").write_text("A=1")
    (tmp_path / ".env").symlink_to("private")
    assert own_files.read_text(tmp_path / ".env") is None


@pytest.mark.parametrize("has_lost_writes", [False, True])
def test_a_move_back_says_if_it_trashes_the_only_copy_of_lost_writes(has_lost_writes):
    claim = {"node": "b", "oldFolder": "/db", "folder": "/db", "sizeBytes": 1, "returns": True}
    plan = dict.fromkeys(
        ("path", "formerPath", "staying", "pointsLeft", "hasReplicas", "addresses"), ""
    )
    plan |= {"project": "blog", "node": "a", "state": "New"}
    plan["claims"] = [{**claim, "hasLostWrites": has_lost_writes}]
    text = "\n".join(report.plan_lines(plan))
    assert "goes to the trash" in text
    assert "a day" in text
    assert ("Only it has the writes" in text) is has_lost_writes


@pytest.mark.parametrize(("old_folder", "is_kept"), [("/blog/db", True), ("", False)])
def test_a_move_back_does_not_call_its_target_the_old_folder(old_folder, is_kept):
    claim = {"name": "db", "node": "b", "folder": "/blog/db", "sizeBytes": 1, "returns": True}
    plan = dict.fromkeys(("staying", "pointsLeft", "hasReplicas", "addresses"), "")
    plan |= {"project": "blog", "node": "a", "state": "New", "path": "/blog", "formerPath": "/blog"}
    plan["claims"] = [{**claim, "oldFolder": old_folder, "hasLostWrites": False}]
    plan["formerNodes"] = ["b"]
    assert ("The old folder /blog on b is kept." in report.plan_lines(plan)) is is_kept


def test_a_move_says_why_it_waits_for_a_failing_service():
    service = {"workload": "deployment/db", "reason": "it exited with code 1", "failing": True}
    line = report.waiting_line("blog", service)
    assert line == "blog: waiting for deployment/db: it exited with code 1"


def test_a_history_without_its_backups_does_not_deny_them():
    answer = {"project": "blog", "items": [], "otherItems": [], "unread": ["it is left out"]}
    (line,) = listing._point_lines(answer)
    assert line == "blog has no restore point outside the backups that were left out."


@pytest.mark.parametrize("flags", ["", " -f other.yaml"])
def test_a_move_names_a_waiting_service_and_only_an_unusual_up(flags):
    command = f"cd /new && edgek compose{flags} up -d"
    result = {"project": "blog", "node": "a", "state": "New", "path": "/new", "notes": []}
    result["home"] = {"command": command, "needsFlags": bool(flags)}
    result["staying"] = [{"workloads": ["my-app"]}]
    result["unready"] = [{"workload": "deployment/my-app", "service": "my_app"}]
    result["oldFolders"] = [{"node": "b", "grant": "", "path": "/old/db"}]
    assert list(report.result_lines(result)) == [
        "blog is now at /new on a.",
        "my_app is not running yet, and `edgek status` says what it waits for.",
        *([f"To change it, edit it there and run: {command}"] if flags else []),
        "The old data on b is kept, and nothing uses it. To remove it, run there:",
        "  sudo rm -r /old/db",
    ]

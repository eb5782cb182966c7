"""Each of the soak test's rules fails when it should, and its steps can be replayed and reduced."""

from dataclasses import replace
from unittest.mock import MagicMock, Mock

import pytest

from tests.soak import actions, known_faults, remedies, rules
from tests.soak.hosts import point_files
from tests.soak.hosts.usage import Usage
from tests.soak.observations import Answer, Data, File, Promise, Span, Start, Write, upload_of
from tests.soak.owner import Owner, RuleBrokenError
from tests.soak.shortening import shorten
from tests.soak.steps import STEPS, copies, machines, points
from tests.soak.terminal import Done

ANSWER = Answer("node1", version=2, setting=0)
WRITES = [Write(number, number * 10, number * 10 + 0.1, ANSWER) for number in range(1, 5)]


def kinds(violations):
    return [violation.kind for violation in violations]


@pytest.fixture
def data():
    whole = Data(rows={write.number for write in WRITES})
    for number in whole.rows:
        upload = upload_of(number)
        for path in filter(None, (upload.path, upload.link)):
            whole.files[path] = File(upload.owner, number, {str(number)})
    return whole


@pytest.mark.parametrize(
    ("reported", "lost"),
    [
        ([Span(15, 35)], []),
        ([], [{2, 3}]),
        ([Span(25, 35)], [{2}]),
        ([Span(15, 25)], [{3}]),
        ([Span(5, 35)], [{2, 3}]),  # It begins before the copy.
    ],
)
def test_only_a_true_report_excuses_a_lost_write(data, reported, lost):
    data.rows -= {2, 3}
    found = rules.writes_are_kept(WRITES, data, reported, copy_taken=15.5)
    assert [violation.rows for violation in found] == lost


def test_no_report_excuses_a_damaged_write(data):
    data.damaged = {2}
    assert kinds(rules.writes_are_kept(WRITES, data, [Span(15, 35)], 15)) == ["damaged"]


@pytest.mark.parametrize(
    ("start", "broken"),
    [
        (Start(at=5, version=2, found=1), []),
        (Start(at=15, version=1, found=1), []),
        (Start(at=15, version=1, found=2), ["newer-data"]),
        (Start(at=15, version=2, found=1), ["returned"]),
    ],
)
def test_versions_keep_their_order(start, broken):
    assert kinds(rules.versions_keep_order([start], undone={2: 10})) == broken


@pytest.mark.parametrize(
    ("path", "change", "kind"),
    [
        (".git/objects/1", None, "no-upload"),
        (".env", {"lines": {"7"}}, "no-upload"),
        ("files/4", {"owner": 0}, "altered-upload"),
        ("links/4", {"inode": 99}, "altered-upload"),
        ("links/4", None, "altered-upload"),
    ],
)
def test_a_row_needs_its_whole_upload(data, path, change, kind):
    assert not kinds(rules.rows_have_uploads(data.rows, data))
    file = data.files.pop(path)
    if change:
        data.files[path] = replace(file, **change)
    assert kinds(rules.rows_have_uploads(data.rows, data)) == [kind]


@pytest.mark.parametrize(
    ("state", "works", "remedied", "broken"),
    [
        ("Settled", True, True, []),
        ("Settled", False, False, ["settled-but-down"]),
        ("Unsettled", False, False, []),
        ("Unsettled", True, True, ["no-remedy"]),
        ("Settling", False, True, ["no-remedy"]),
    ],
)
def test_the_status_must_be_true(state, works, remedied, broken):
    assert kinds(rules.status_is_true(state, works=works, remedied=remedied)) == broken


@pytest.mark.parametrize(
    ("change", "broken"),
    [
        ({"rewound": {3}}, []),
        ({"rewound": {2, 3}}, ["not-rewound"]),
        ({"runs": False}, ["not-stopped"]),
        ({"nodes": {"node2"}}, ["wrong-node"]),
        ({"versions": {1}}, ["wrong-version"]),
        ({"settings": {1}}, ["wrong-setting"]),
    ],
)
def test_commands_keep_their_promises(change, broken):
    promise = replace(Promise({"node1"}, {2}, {0}), **change)
    assert kinds(rules.commands_keep_promises(promise, ANSWER, rows={1, 2})) == broken


@pytest.mark.parametrize("name", ["disk_bytes", "memory_bytes", "descriptors", "podman_locks"])
def test_usage_is_bounded(name):
    first = Usage(disk_bytes=30 << 20, memory_bytes=90 << 20, descriptors=70, podman_locks=3)
    grown = first._replace(**{name: getattr(first, name) * 5})
    assert not kinds(rules.usage_is_bounded("node1", first, first, steps=3))
    assert kinds(rules.usage_is_bounded("node1", first, grown, steps=3)) == [name]


@pytest.mark.parametrize(
    ("kind", "rows", "name"),
    [("no-upload", {1}, "first-row"), ("no-upload", {1, 4}, ""), ("lost", {1}, "")],
)
def test_a_known_fault_excuses_nothing_else(kind, rows, name, owner, monkeypatch):
    replay = known_faults.Replay("stop")
    fault = known_faults.KnownFault(["no-upload"], lambda found, _: found.rows == {1}, replay)
    monkeypatch.setattr(known_faults, "KNOWN", {"first-row": fault})
    assert known_faults.name_of(rules.Violation(3, kind, "", rows), owner) == name


@pytest.fixture
def owner():
    return Owner(
        hosts=Mock(),
        laptop=Mock(),
        client=Mock(writes=WRITES),
        terminal=Mock(),
        log=print,
        shape=frozenset({"policy", "two-folders"}),
        on_release=False,
        stays_on_release=False,
        strict=False,
        known=[],
    )


@pytest.mark.parametrize(
    ("version", "rows", "broken"),
    [
        (2, {2}, []),
        (2, {2, 3}, []),  # It was written while the copy was taken.
        (1, {2}, ["other-version"]),
        (2, set(), ["rows-missing"]),
        (2, {2, 4}, ["rows-unwanted"]),
    ],
)
def test_a_restore_gives_what_was_meant_whatever_is_reported(owner, version, rows, broken):
    owner.terminal.reported = {Span(0, 50)}
    owner.written_off = {1}
    owner.began = 50
    owner.goes_back_to(Span(25, 35))
    owner.means(2, until=25)
    assert kinds(rules.restore_is_as_meant(owner.intent, version, Data(rows))) == broken


@pytest.mark.parametrize(
    ("on_release", "stays", "is_taken"),
    [(True, False, False), (False, False, True), (True, True, True)],
)
def test_old_hosts_are_spared_only_until_their_upgrade(owner, on_release, stays, is_taken):
    owner.laptop = Mock(starts=[], images=Mock(kinds={1: "good"}))
    owner.shape |= {"old"}
    owner.on_release = on_release
    owner.stays_on_release = stays
    assert STEPS["update-twice"].when(owner) == is_taken


@pytest.mark.parametrize("name", ["retry-after-down", "copy-folders", "restore-removed-folder"])
def test_the_folder_is_left_alone_while_recovered_data_is_elsewhere_on_its_host(
    owner, name, monkeypatch
):
    replica = {"id": "replica-1", "time": "2026-11-25T03:00:00Z"}
    monkeypatch.setattr(copies, "newest_copy", lambda *_: replica)
    monkeypatch.setattr(machines, "await_advice", Mock())
    owner.laptop = Mock(starts=[], images=Mock(kinds={1: "good"}))
    owner.terminal = MagicMock(run=Mock(return_value=Done(True, "", "")))
    owner.tag_of = {1: "v1"}
    owner.points = [Mock(node=owner.home)]

    def is_possible_after(*steps):
        for step in steps:
            step(owner)
        owner.events.clear()
        assert owner.data_node() == owner.home
        return STEPS[name].when(owner)

    assert is_possible_after()
    assert not is_possible_after(copies.move_away, machines.fail_over)
    assert is_possible_after(copies.move_away, copies.move_home)


@pytest.mark.parametrize(
    ("reported", "lacking"), [({Span(15, 35)}, {2, 3}), (set(), set()), ({Span(5, 35)}, set())]
)
def test_a_point_of_unread_data_may_lack_only_what_was_reported_before(owner, reported, lacking):
    def restore(*_):
        owner.terminal.reported.add(Span(15, 45))
        return Done(True, "To undo this, run: edgek project restore ledger saved", "")

    owner.laptop = MagicMock()
    owner.terminal = Mock(reported=set(reported), run=restore)
    owner.copy_taken = 15
    points.restore(owner, "--before-update")
    assert owner.before_restore.written_off == lacking


def test_an_accident_does_not_excuse_a_crash(owner):
    owner.strike = Mock()
    owner.terminal.run.side_effect = [Done(False, "", "a bug in edgek"), Done(True, "", "")]
    with pytest.raises(RuleBrokenError, match="crashed"):
        owner.edgek("update")


@pytest.mark.parametrize("name", ["snapshot", "move-away"])
def test_a_settled_site_must_not_refuse(owner, name):
    owner.terminal.commands = []
    owner.terminal.run.return_value = Done(False, "", "no")
    with pytest.raises(RuleBrokenError, match="refused"):
        STEPS[name].run(owner)


def test_only_complete_remedies_are_followed():
    cause = {
        "reason": "it is full; use `edgek volume purge ENTRY`, or `edgek dismiss pvc/a -n b`",
        "remedy": "see `edgek why deploy/a`, or try again: edgek rollout retry deployment/a -n b",
    }
    assert remedies.commands_in(cause) == ["rollout retry deployment/a -n b", "dismiss pvc/a -n b"]


def test_steps_are_read_as_they_are_written():
    replays = " ".join(replay.steps for replay in known_faults.replays().values())
    for text in ["update:dead+cut-power:node2@1.5/later", *replays.split()]:
        assert str(actions.parse(text)) == text


@pytest.mark.parametrize("text", ["fly", "update", "stop:now", "stop+flood:node1@1", "stop/soon"])
def test_a_wrong_step_is_refused(text):
    with pytest.raises(ValueError, match=r"expected| are"):
        actions.parse(text)


def test_shortening_keeps_only_what_the_failure_needs():
    steps = "stop start update:good+reboot:node1@1.0 snapshot restart+ctrl-c:node1@1.0 down-up undo"

    def still_fails(tried):
        return {"update", "ctrl-c"} <= {word for a in tried for word in (a.step, a.accident)}

    found = shorten([actions.parse(text) for text in steps.split()], still_fails)
    assert " ".join(map(str, found)) == "update:good restart+ctrl-c:node1@1.0 undo"


def test_a_point_that_is_written_through_a_hard_link_has_changed(tmp_path):
    data = tmp_path / "volumes/.edgek/copies/snapshot-uid-point/1/data"
    data.mkdir(parents=True)
    (data / "file").write_text("old")
    first = point_files.read([data])

    def broken():
        return kinds(rules.point_is_unchanged("point", first, point_files.read([data])))

    (tmp_path / "live").hardlink_to(data / "file")
    assert not broken()
    (tmp_path / "live").write_text("new")
    assert broken() == ["point-changed"]
    (data / "file").unlink()
    assert broken() == ["point-empty"]
    assert not kinds(rules.point_is_unchanged("point", {}, {}, was_empty=True))
    assert kinds(rules.point_is_unchanged("point", first, {}, was_empty=True)) == ["point-changed"]

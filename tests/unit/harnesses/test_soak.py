"""Each of the soak test's rules fails when it should, and its steps can be replayed and reduced."""

from dataclasses import replace
from unittest.mock import MagicMock, Mock

import pytest

from tests.soak import actions, known_faults, remedies, rules
from tests.soak.hosts import point_files
from tests.soak.hosts.usage import Usage
from tests.soak.observations import Answer, Data, File, Promise, Span, Start, Write, upload_of
from tests.soak.owner import Owner, RuleBrokenError, Update
from tests.soak.shortening import shorten
from tests.soak.steps import STEPS, points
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
    ("rows", "on_release", "name"),
    [({1, 3}, True, "folder-loses-dot-files"), ({1, 4}, True, ""), ({1, 3}, False, "")],
)
def test_a_known_fault_excuses_nothing_else(rows, on_release, name, owner):
    owner.on_release = on_release
    owner.shape |= {"older"}
    owner.note("folder written by the release")
    assert known_faults.name_of(rules.Violation(3, "no-upload", "", rows), owner) == name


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
    owner.takes_points = True
    owner.on_release = on_release
    owner.stays_on_release = stays
    assert STEPS["update-twice"].when(owner) == is_taken


@pytest.mark.parametrize(("rows", "is_known"), [({3, 4}, True), ({1, 3}, False)])
def test_an_upload_from_before_both_copies_must_be_recovered(owner, rows, is_known):
    owner.note("recovered")
    owner.copy_taken = 25
    violation = rules.Violation(3, "no-upload", "", rows)
    assert not known_faults.name_of(violation, owner), "this checkout is not excused"
    owner.on_release = True
    assert not known_faults.name_of(violation, owner), "nor is the last release"
    owner.shape |= {"older"}
    assert bool(known_faults.name_of(violation, owner)) == is_known


@pytest.mark.parametrize(("version", "is_known"), [(3, True), (2, False)])
def test_a_restart_does_not_excuse_an_undo_to_a_third_version(owner, version, is_known):
    owner.update = Update(0, old=1, new=3, is_edit=True, since={"restarted"})
    owner.laptop.starts = [Start(5, version, found=1)]
    assert bool(known_faults.name_of(rules.Violation(5, "not-undone", ""), owner)) == is_known


@pytest.mark.parametrize("event", ["recreated", "restarted"])
@pytest.mark.parametrize(("version", "is_known"), [(3, True), (2, False)])
def test_only_the_tag_in_the_file_is_known_to_return(owner, event, version, is_known):
    owner.note(event)
    owner.on_release = True
    owner.shape |= {"older"}
    owner.tag = "v3"
    owner.tag_of = {1: "v1", 2: "v2", 3: "v3"}
    (violation,) = rules.versions_keep_order([Start(15, version, found=1)], {version: 10})
    assert bool(known_faults.name_of(violation, owner)) == is_known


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
    replays = " ".join(fault.replay for fault in known_faults.KNOWN.values())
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


@pytest.mark.parametrize(("has_point", "name"), [(False, "down-forfeits-undo"), (True, "")])
def test_a_mended_fault_is_excused_only_for_an_update_by_the_release(owner, has_point, name):
    owner.update = Update(0, 1, 2, is_edit=False, has_point=has_point, since={"recreated"})
    assert known_faults.name_of(rules.Violation(5, "undo-refused", ""), owner) == name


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

"""What f31e0e0 writes is understood. The texts are spelled out, so a reworded constant fails."""

import pytest

from edgek.api import parsed_texts as texts
from edgek.api.pod import ContainerStateWaiting
from edgek.api.stored import holds

AT = "2026-12-01T10:00:00Z"
NO_LOGIN = "reg.test refuses a client without a pull Secret, or has no such image (HTTP 401)"


@pytest.mark.parametrize(
    ("read", "text", "fact"),
    [
        (texts.volume_problem_reason, "/home/pi/data: Permission denied", "PathDenied"),
        (
            texts.volume_problem_reason,
            "/a is missing, although pods have used it.",
            "FolderMissing",
        ),
        (texts.needs_login, NO_LOGIN, True),
        (texts.is_rollback, "an update was rolled back with its data", True),
        (texts.is_undone_by_hand, "a person undid the update with its data", True),
        (texts.announced_epochs, "10.0.0.9 (epoch 2), ::9 (epoch 1)", {"10.0.0.9": 2, "::9": 1}),
    ],
)
def test_a_fact_is_read_only_from_its_text(read, text, fact):
    assert read(text) == fact
    assert not read("its replica on node n2 was promoted")


def test_only_the_warnings_about_empty_paths_name_one():
    assert texts.empty_paths(["other", "path n1:/my photos has no files"]) == ["n1:/my photos"]


def test_texts_are_split_into_their_parts():
    assert texts.split_hint("failed (hint: wait (a bit))") == ("failed", "wait (a bit)")
    assert texts.split_hint("failed (twice)") == ("failed (twice)", "")
    closed = {name: f"container {name} cannot open the device /dev/dri," for name in "ab"}
    assert texts.devices_by_container("; ".join(closed.values())) == closed


def test_the_message_of_a_waiting_container_counts_only_without_facts():
    message = "this host was started anew: its containers do not run yet"
    assert ContainerStateWaiting(message=message).fact("cause") == "HostStarted"
    assert ContainerStateWaiting(message="Pulling image").fact("cause") == ""
    assert ContainerStateWaiting(message=message, facts={"cause": "X"}).fact("cause") == "X"


@pytest.mark.parametrize(
    ("value", "hold"),
    [
        ("its volume is being moved", holds.Hold(holds.Cause.MOVE)),
        ("its data is being replaced", holds.Hold(holds.Cause.REPLACEMENT)),
        ("a snapshot is being taken before an update", holds.Hold(holds.Cause.SNAPSHOT)),
        (f"it is being recovered, at most until {AT}", holds.Hold(holds.Cause.RECOVERY, AT)),
        ("repairs", holds.Hold(holds.Cause.OTHER, "repairs")),
    ],
)
def test_a_hold_is_stored_as_releases_store_it(value, hold):
    assert holds.decode(value) == hold
    assert hold.encode() == value


def test_the_hint_of_a_status_is_read_from_its_field_first():
    stated = {"message": "a (hint: b) (hint: c)", "details": {"hint": "c"}}
    assert texts.message_and_hint(stated) == ("a (hint: b)", "c")
    assert texts.message_and_hint({"message": "a (hint: b)"}) == ("a", "b")

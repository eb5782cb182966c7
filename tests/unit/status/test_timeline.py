"""The story that is made of the journal's occurrences."""

import itertools

import pytest

from edgek.api import event_facts as facts
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.journal.occurrence import Gap, GapCause, Subject
from edgek.status.timeline import story
from edgek.status.timeline.scope import SITE, Reader
from edgek.util.tasks.sliced import at_once
from tests.support.occurrences import COLLECTOR, Night, bad_night

ROOT = Reader(lambda _: True, lambda _: True, lambda _: True, True)
KEY = ObjectKey("Deployment", "shop", "collector")
SWEEP = Subject("Job", "lab", "sweep")
CUT_OFF = {"cut_off": facts.TRUE}


def tell(night, subject=SITE, limit=20):
    question = story.Question(subject, ROOT, limit)
    return at_once(story.telling(question, night.past(), Cache().snapshot))


def said(night, subject=SITE, limit=20):
    return [(it["host"], it["text"], it["count"]) for it in tell(night, subject, limit).entries]


def test_a_sweep_is_a_few_lines():
    night = Night()
    night.change("01:00", SWEEP, action=facts.CREATED)
    for index in range(1000):
        host, name = f"bench{index % 3}", f"sweep-{index}"
        for reason in ("Scheduled", "Pulled", "Created", "Started"):
            night.of_pod("01:01", host, reason, name, SWEEP)
        night.of_pod("01:01", host, "Unheard", name, SWEEP, message=name, warning=True)
        night.exit("01:02", host, int(index % 25 == 0), SWEEP, name=name)
    night.add("02:00", "a", SWEEP, "Limit", message="Too many failed.", outcome=facts.FAILED)
    assert said(night) == [
        ("cellar", "root created Job lab/sweep", 1),
        ("", "Job lab/sweep: sweep-0", 1000),
        ("", "A pod of Job lab/sweep exited with code 1", 40),
        ("", "Job lab/sweep failed: Too many failed", 1),
    ]


def test_one_apply_is_one_line():
    night = Night()
    for clock, name in (("01:00", "a"), ("01:00", "b"), ("01:00", "c"), ("01:01", "d")):
        night.change(clock, Subject("Deployment", "shop", name), action=facts.CREATED)
    night.change("01:01", action=facts.DELETED)
    assert [text for _, text, _ in said(night)] == [
        "root created shop/a and 2 more objects",
        "root created shop/d",
        "root deleted shop/collector",
    ]


def test_a_repeat_does_not_fold_across_a_change():
    night = Night()
    night.exit("01:00", "attic")
    night.exit("01:01", "attic")
    night.change("01:02", image="c:2")
    night.exit("01:03", "attic")
    night.of_host("01:04", "attic", facts.DISK_FULL)
    night.exit("01:05", "attic")
    night.exit("01:06", "attic", 137, oom=facts.TRUE)
    assert [count for *_, count in said(night)] == [2, 1, 1, 1, 1, 1]
    assert said(night, KEY)[-1][1] == "collector ran out of memory and was killed"


@pytest.mark.parametrize("going", list(itertools.permutations(range(4))))
def test_a_host_that_was_cut_off_does_not_make_the_others_absent(going):
    pairs = [("attic", "cellar"), ("attic", "roof"), ("cellar", "attic"), ("roof", "attic")]
    for coming in itertools.permutations(pairs):
        night = Night()
        losses = 0  # With its first loss, attic still sees a majority.
        for host, by in (pairs[index] for index in going):
            losses += by == "attic"
            known = CUT_OFF if by == "attic" and losses == 2 else {}
            night.of_host("01:00", host, facts.HOST_GONE, by, **known)
        for host, by in coming:
            night.of_host("02:00", host, facts.HOST_BACK, by)
        assert said(night) == [
            ("attic", "The host went silent", 1),
            ("attic", "The host is back", 1),
        ]


def test_the_last_host_tells_of_the_others():
    night = Night()
    night.of_host("01:00", "roof", facts.HOST_GONE, "attic", cause=facts.SHUT_DOWN)
    night.of_host("02:00", "cellar", facts.HOST_GONE, "attic", **CUT_OFF)
    night.of_host("03:00", "cellar", facts.HOST_BACK, "attic")
    night.of_host("03:00", "cellar", facts.BOOTED)
    night.of_host("03:01", "roof", facts.HOST_GONE, "cellar", unseen=facts.TRUE)
    assert said(night) == [
        ("roof", "The host was shut down", 1),
        ("cellar", "The host went silent", 1),
        ("cellar", "The host is back, after a boot", 1),
    ]


def test_a_host_that_saw_the_going_has_the_last_word():
    night = Night()
    night.of_host("01:00", "roof", facts.HOST_GONE, "attic", unseen=facts.TRUE)
    assert said(night) == [("roof", "The host went silent, perhaps earlier", 1)]
    night.of_host("01:00", "roof", facts.HOST_GONE, "cellar")
    for name in ("a", "b", "c"):
        night.of_pod("01:01", "attic", facts.MOVED, name, from_host="roof", to_host="attic")
    assert said(night) == [
        ("roof", "The host went silent", 1),
        ("roof", "shop/collector moved from roof to attic. 2 more pods moved too", 1),
    ]


def test_the_order_is_the_journals_and_a_clock_that_went_back_is_said():
    night = Night()
    night.exit("05:00", "attic", 1)
    night.exit("04:00", "attic", 2)
    first, note, second = (text for _, text, _ in said(night))
    assert (first[-1], second[-1]) == ("1", "2")
    assert note.startswith("The times go back here")
    night = Night()
    night.exit("05:00", "attic", 1)
    night.of_host("04:00", "attic", facts.CLOCK_JUMPED, step_s=-3600)
    night.exit("04:01", "attic", 2)
    assert [text for _, text, _ in said(night)][1:-1] == ["The host's clock went back by 1 h"]


def clocks_of(night):
    return [entry["time"][11:16] for entry in tell(night).entries]


def test_the_times_of_a_clock_that_was_set_behind_the_others_are_corrected():
    night = Night()
    night.exit("05:00", "attic", 1)
    night.of_host("04:01", "cellar", facts.CLOCK_JUMPED, step_s=-3600)
    night.exit("05:10", "attic", 2)
    night.change("04:20", image="c:2")
    night.of_host("05:30", "cellar", facts.BOOTED)
    assert clocks_of(night) == ["05:00", "05:01", "05:10", "05:20", "05:30"]


def test_the_times_of_a_clock_that_is_put_right_later_are_corrected():
    night = Night()
    night.exit("05:00", "attic", 1)
    night.of_host("02:10", "cellar", facts.BOOTED)
    night.of_host("05:12", "cellar", facts.CLOCK_JUMPED, step_s=3 * 3600)
    assert clocks_of(night) == ["05:00", "05:10", "05:12"]


def test_the_times_of_a_clock_that_had_been_ahead_stay():
    night = Night()
    night.change("05:00", image="c:2")
    night.of_host("04:01", "cellar", facts.CLOCK_JUMPED, step_s=-3600)
    night.exit("04:10", "attic", 1)
    night.change("04:20", image="c:3")
    night.exit("05:10", "attic", 2)
    night.change("05:20", image="c:4")
    assert clocks_of(night) == ["05:00", "04:01", "04:10", "04:20", "05:10", "05:20"]


def test_a_screen_keeps_what_matters_and_counts_the_rest():
    night = Night()
    night.exit("00:30", "attic", 9, Subject("Deployment", "shop", "quiet"), name="quiet-1")
    for _ in range(50):
        night.of_host("01:00", "roof", facts.HOST_GONE, "attic")
        night.of_host("01:00", "roof", facts.HOST_BACK, "attic")
    night.of_host("01:30", "roof", facts.HOST_GONE, "attic")
    for code in range(1, 101):
        night.exit("02:00", "attic", code)
    lines = said(night, limit=10)
    assert (len(lines), tell(night, limit=10).left_out) == (10, 95)
    assert lines[0][1] == "shop/quiet exited with code 9"
    assert [(text, count) for host, text, count in lines if host == "roof"] == [
        ("The host went silent", 50),
        ("The host is back", 49),
        ("The host is back", 1),
        ("The host went silent", 1),
    ]


def test_a_run_of_a_cronjob_has_its_own_story():
    night, nightly = Night(), Subject("CronJob", "lab", "nightly")
    for run, code in (("nightly-11", 3), ("nightly-12", 4)):
        night.exit("01:00", "attic", code, nightly, name=f"{run}-x")
        night.add("01:01", "a", Subject("Job", "lab", run), "L", owner=nightly, outcome="failed")
    assert [text for _, text, _ in said(night, ObjectKey("Job", "lab", "nightly-11"))] == [
        "A pod of CronJob nightly exited with code 3",
        "A run of CronJob nightly failed: L",
    ]


def test_a_hosts_story_has_its_pods_and_no_other_host():
    reasons = [it["reason"] for it in tell(bad_night(), ObjectKey("Node", "", "attic")).entries]
    assert reasons == [facts.DISK_FULL, facts.EXITED, facts.HOST_GONE, facts.MOVED, facts.BOOTED]


def test_the_story_of_an_object_has_no_hosts_while_it_is_deleted():
    night = Night()
    night.exit("01:00", "attic")
    night.change("02:00", action=facts.DELETED)
    night.of_host("03:00", "attic", facts.BOOTED)
    night.change("04:00", action=facts.CREATED)
    night.of_host("05:00", "attic", facts.DRAINING)
    night.of_pod("05:01", "attic", "Killing", "collector-2")
    reasons = [it["reason"] for it in tell(night, KEY).entries]
    assert reasons == [facts.EXITED, facts.CHANGED, facts.CHANGED, facts.DRAINING]


def test_a_pod_whose_name_was_used_again_is_named_by_its_uid():
    night = Night()
    night.exit("01:00", "attic", uid="first")
    assert ["collector-1" in run.command() for _, run in tell(night).runs] == [True]
    night.of_pod("02:00", "attic", "Started", uid="second")
    [(_, run)] = tell(night).runs
    assert run.command() == ["edgek", "logs", "-n", "shop", "first", "-c", "collector"]


def test_no_log_is_offered_that_shows_a_later_run():
    night = Night()
    night.exit("01:00", "attic")
    assert [run.command()[-1] for _, run in tell(night).runs] == ["collector"]
    night.of_pod("01:01", "attic", "Started")
    assert [run.command()[-1] for _, run in tell(night).runs] == ["--previous"]
    night.of_pod("02:00", "attic", "Started")
    assert tell(night).runs == []


@pytest.mark.parametrize("cause", GapCause)
def test_each_gap_is_told_once_to_whom_it_concerns(cause):
    night = Night()
    night.gaps += (Gap(host=host, cause=cause, owner=COLLECTOR) for host in "ab")
    assert len(tell(night, KEY).missing) == 1
    assert tell(night, KEY._replace(name="other")).missing == []


def test_different_steps_of_a_volume_switch_are_no_repeats():
    night = Night()
    for message in ("a restore point is being taken", *["its project is being restored"] * 2):
        night.of_pod("01:00", "attic", facts.VOLUME_SWITCH, message=message)
    assert said(night, KEY) == [
        ("attic", "collector: a restore point is being taken", 1),
        ("attic", "collector: its project is being restored", 2),
    ]

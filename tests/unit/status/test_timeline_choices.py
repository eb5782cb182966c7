"""What a story tells and what it leaves out."""

import pytest

from edgek.api import event_facts as facts
from edgek.cluster.cache.cache import Cache
from edgek.cluster.journal.occurrence import Subject
from edgek.status.timeline import story
from edgek.status.timeline.scope import SITE, Reader, key_of
from edgek.util.tasks.sliced import at_once
from tests.support.occurrences import COLLECTOR, Night

ROOT = Reader(lambda _: True, lambda _: True, lambda _: True, True)
KEY = key_of(COLLECTOR)
NIGHTLY = Subject("CronJob", "lab", "nightly")


def said(night, subject=SITE, limit=20, field="text"):
    question = story.Question(subject, ROOT, limit)
    told = at_once(story.telling(question, night.past(), Cache().snapshot))
    return [it[field] for it in told.entries]


def start(night, clock, host, name="collector-1", owner=COLLECTOR):
    pod = Subject("Pod", owner.namespace, name, f"uid-{name}")
    night.add(clock, host, pod, "Scheduled", owner=owner)
    night.of_pod(clock, host, "Started", name, owner)


def test_a_screen_keeps_failures_then_their_causes_and_remedies():
    night = Night()
    night.change("01:00", image="c:typo")
    night.change("01:01", replicas=2)
    night.of_pod("01:02", "attic", "Failed", message="no such image", warning=True)
    night.change("01:03", image="c:2")
    night.of_pod("01:04", "attic", "Failed", "n-1", NIGHTLY, message="no Secret", warning=True)
    for index in range(10):
        night.change("02:00", Subject("Deployment", "shop", f"d{index}"), replicas=3)
        night.change("02:00", Subject("Deployment", "shop", f"e{index}"), image="e:2")
        night.of_host("02:00", f"h{index}", facts.UNCORDONED)
        night.of_host("02:00", f"h{index}", facts.AGENT_STARTED)
        job, owner = Subject("Job", "lab", f"c{index}-1"), Subject("CronJob", "lab", f"c{index}")
        night.add("02:00", "a", job, facts.JOB_COMPLETED, owner=owner, outcome=facts.SUCCEEDED)
    cause, failure, remedy, other = (
        "root changed the image of shop/collector to c:typo",
        "shop/collector: no such image",
        "root changed the image of shop/collector to c:2",
        "CronJob lab/nightly: no Secret",
    )
    assert said(night, limit=2) == [failure, other]
    assert said(night, limit=3) == [cause, failure, other]
    assert said(night, limit=4) == [cause, failure, remedy, other]
    assert [text.endswith("e:2") for text in said(night, limit=14)[4:]] == [True] * 10


def test_a_job_has_no_hosts_from_before_its_pods_or_after_its_end():
    night, job = Night(), Subject("Job", "lab", "once")
    night.of_host("00:30", "attic", facts.BOOTED)
    night.change("01:00", job, action=facts.CREATED)
    start(night, "01:00", "attic", "once-1", job)
    night.of_host("01:01", "attic", facts.DISK_FULL)
    night.exit("01:02", "attic", 1, job, name="once-1")
    night.add("01:02", "a", job, "Limit", outcome=facts.FAILED)
    night.of_host("01:03", "attic", facts.DISK_HAS_ROOM)
    night.of_host("01:04", "attic", facts.HOST_GONE, "roof")
    reasons = said(night, key_of(job), field="reason")
    assert reasons == [facts.CHANGED, facts.DISK_FULL, facts.EXITED, "Limit"]


def test_a_cronjob_has_a_host_only_during_its_runs():
    night = Night()
    for hour, reason in (("01", facts.MEMORY_SHORT), ("02", facts.DISK_FULL)):
        night.of_host(f"{hour}:00", "attic", facts.DRAINING)
        night.of_host(f"{hour}:01", "attic", facts.DRAINED)
        start(night, f"{hour}:10", "attic", f"n-{hour}", NIGHTLY)
        night.of_host(f"{hour}:11", "attic", reason)
        night.exit(f"{hour}:12", "attic", 0, NIGHTLY, name=f"n-{hour}")
    assert said(night, key_of(NIGHTLY), field="reason") == [facts.MEMORY_SHORT, facts.DISK_FULL]


@pytest.mark.parametrize(("boot", "back"), [("03:00", ", after a boot"), ("04:00", "")])
def test_a_host_that_a_pod_has_left_is_told_only_until_it_is_back(boot, back):
    night = Night()
    night.of_host("00:30", "roof", facts.MEMORY_SHORT)
    night.of_host("01:00", "attic", facts.HOST_GONE, "roof")
    start(night, "01:01", "roof", "collector-2")
    way = {"from_host": "attic", "to_host": "roof", "old_pod": "collector-1"}
    night.of_pod("01:01", "roof", facts.MOVED, "collector-2", **way)
    night.of_host("03:00", "attic", facts.HOST_BACK, "roof")
    night.of_host(boot, "attic", facts.BOOTED)
    night.of_host("05:00", "attic", facts.HOST_GONE, "roof")
    assert said(night, KEY) == [
        "The host went silent",
        "collector moved from attic to roof",
        f"The host is back{back}",
    ]


@pytest.mark.parametrize(
    ("later", "counts"),
    [
        ([], []),
        ([("05:00", "Killing")], []),
        ([("05:00", "Unhealthy")], [1]),
        ([("01:00", "Killing")], [1]),
        ([("01:01", "Unhealthy"), ("01:02", "Unhealthy")], [3]),
    ],
)
def test_a_probe_that_fails_only_during_a_start_is_not_told(later, counts):
    night = Night()
    start(night, "01:00", "attic")
    for clock, reason in (("01:00", "Unhealthy"), *later):
        night.of_pod(clock, "attic", reason, warning=reason == "Unhealthy")
    assert said(night, KEY, field="count") == counts


def test_a_return_to_an_earlier_image_is_a_rollback():
    night = Night()
    night.change("01:00", action=facts.CREATED, image="c:1")
    night.change("02:00", image="c:2")
    night.change("03:00", image="c:1")
    assert said(night, KEY)[1:] == [
        "root changed the image of collector to c:2",
        "root rolled back collector to the image c:1",
    ]

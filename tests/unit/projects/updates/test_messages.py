"""What the owner reads about an upgrade, and where its next step leads."""

import re
from types import SimpleNamespace

import pytest
import trio
import yaml

from edgek.api import parsed_texts
from edgek.api.answers.messages import lines
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored import digests
from edgek.api.stored.offers import Offer
from edgek.controllers.runtime.writes import edit
from edgek.controllers.storage.losses import Loss
from edgek.projects.updates.triggers import followed_tags
from edgek.server.dashboard import dismissal
from edgek.status.dismissal import steps
from edgek.status.explain.updates.rollback_words import moment, taken_back
from edgek.status.words.translate import message_of
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import group_policy
from tests.unit.projects.updates.versions import (
    CLOSED,
    MOVED,
    Updated,
    VersionedProject,
    service,
)


def web(number, value="a"):
    secret, doc = yaml.safe_load_all(service("web", number, value))
    for meta in (doc["metadata"], doc["spec"]["template"]["metadata"]):
        meta["labels"][COMPOSE_SERVICE] = "web"
    return yaml.safe_dump_all([secret, doc])


def told(site):
    causes = (it for it in site.summary().causes if it.state == "Unsettled")
    text = "\n".join(
        line for it in causes for line in lines(message_of(it, site.snapshot, site.now))
    )
    assert not re.search(r"(?i)\b(deploy|pod|claim|rollout|group|template)", text)
    assert text.count("Next:") == bool(text)
    return text


def test_a_period_inside_a_later_one_is_not_named_again():
    apart, first, second = Loss("", 100, 200), Loss("", 1000, 1040), Loss("", 1000, 1120)
    last = "Writes of the 2 minutes since then were taken back."
    assert taken_back([first, second]) == last
    earlier = f"So were those from {moment(100)} to {moment(200)}."
    assert taken_back([apart, first, second]) == f"{last} {earlier}"


def test_a_failed_tag_is_put_back_also_after_an_edit():
    site = VersionedProject(web(1))
    site.up(web(2))
    site.fail()
    happened, *_, state, step = told(site).splitlines()
    assert happened.startswith("The upgrade of default failed: service web exited twice with code")
    assert state == "web:1 runs again. No data was taken back."
    assert step.startswith("Next: put web:1 back into the Compose file")
    site.up(web(2, "b"))
    assert "names web:2, which was undone" in told(site)
    site.up(web(1, "b"))
    assert not told(site)


def test_the_dashboard_gives_up_a_failed_image_as_the_command_does():
    site = VersionedProject(web(1))
    site.up(web(1))
    old = site.deployment("web")
    site.commit(*edit(old, digests.taken(old, {"web:1": MOVED}, NODE)))
    site.work()
    site.fail()
    assert "edgek project dismiss default" in told(site)
    context = SimpleNamespace(rights=None, now=lambda: site.now, cache=site.cache)
    (request,) = trio.run(dismissal.plan, context, "default")["requests"]
    as_read = structure_lenient(unstructure(site.deployment("web")))
    (step,) = steps("default", [as_read], [], site.now)
    assert (step.service, step.patch) == ("web", request["patch"])


def test_a_failed_setting_is_taken_back():
    site = VersionedProject(web(1), ruled=True)
    site.up(web(1, "b"))
    site.fail()
    assert "Next: take back the last change of service web" in told(site)
    site.up(web(1))
    assert not told(site)


def test_a_version_that_does_not_listen_has_one_way_back(monkeypatch):
    monkeypatch.setattr("tests.unit.projects.updates.versions.web", web)
    site = Updated()
    site.advance(700)
    assert CLOSED in told(site)
    assert "Next: go back with `edgek project restore default --before-update`" in told(site)
    (cause,) = (it for it in site.summary().causes if it.state == "Unsettled")
    assert [step.command.words[1] for step in cause.steps] == ["project", "compose", "update"]


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("service db keeps crashing, last exit code 137, signal 9 (OOMKilled): it", "KeptExiting"),
        ("service db ended with exit code 3, and its", "Exited"),
        ("a pod missed its deadline of 15s: nothing listens on port 80", "Deadline"),
        ("a pod missed its deadline of 15s: container db runs, but is not ready", "Unready"),
        ("a pod missed its deadline of 15s: container db is in ErrImagePull: no such", "Stuck"),
        ("service db keeps crashing, last exit code 128 (StartError): no such file", ""),
    ],
)
def test_a_stored_fault_is_read_whatever_its_log_says(fault, cause):
    stored = f"service db failed: on node n1, {fault}; the log ends: {parsed_texts.UNDONE} | b"
    facts, log = parsed_texts.facts_of_fault(stored)
    assert (facts["cause"], facts["service"], log) == (cause, "db", (parsed_texts.UNDONE, "b"))


def test_an_open_upgrade_and_its_rollback_say_how_far_they_are(monkeypatch):
    def happened():
        causes = site.summary().causes
        messages = filter(None, (message_of(it, site.snapshot, site.now) for it in causes))
        return " ".join(it["happened"] for it in messages)

    monkeypatch.setattr("tests.unit.projects.updates.versions.web", web)
    monkeypatch.setattr("tests.support.benches.groupkit.DEADLINE_S", 600)
    site = Updated(ruled=True)
    site.advance(40)
    assert "The upgrade of default is under way" in happened()
    assert "service web of default has not come up yet" in happened()
    site.keep_crashing()
    assert "failed: service web kept exiting with code 3" in happened()


def test_an_offer_names_the_service_to_upgrade():
    site = VersionedProject(web(1))
    site.up(web(1), group_policy(images={"follow": "Tell"}))
    offer = Offer(digest=MOVED, over=site.digest(), is_new=True)
    site.commit(*followed_tags.record(site.deployment("web"), {"web:1": offer}, "n1"))
    (cause,) = (it for it in site.summary().causes if it.key.kind == "WorkloadPolicy")
    assert "`edgek update -n default web`" in message_of(cause, site.snapshot, site.now)["next"]

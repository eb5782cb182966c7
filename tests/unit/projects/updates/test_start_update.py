"""Taking a newer image, and what `edgek update` says about it."""

import pytest
import yaml
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient, unstructure, unstructure_part
from edgek.api.kinds.hostports import AS_DOCKER
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.relations.revisions import RESTORE_IMAGES
from edgek.api.stored import digests, offers
from edgek.api.stored.update_record import PASSED, PROBATION, ROLLED_BACK, update_of
from edgek.cluster.store.api import PutStatus
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.runtime.podman import responses
from edgek.network.backends import Sockets
from edgek.projects.updates.triggers import pins, start_update
from edgek.status.reports.newer_images import item
from tests.support.benches.controllerkit import controllers, facts
from tests.support.benches.groupkit import Project, database, group_policy, member
from tests.support.benches.historykit import HistoryBench
from tests.support.benches.rollbackkit import Rollouts, rollback_policy
from tests.support.objects.storagekit import claim_yaml, workload_yaml

OLD, NEW, NEWER = (f"sha256:{digit * 64}" for digit in "123")
PUBLISHED = [{"name": "c", "image": "img:1", "ports": [{"containerPort": 80, "hostPort": 8080}]}]


def service(name, project="blog", claims=(), spec=None, **pod):
    doc = yaml.safe_load(workload_yaml(name, claims, **pod))
    doc["metadata"]["labels"] = {COMPOSE_PROJECT: project}
    doc["spec"]["template"]["metadata"]["annotations"] = {AS_DOCKER: "true"}
    doc["spec"] |= {"strategy": {"type": "Recreate"}, **(spec or {})}
    return yaml.safe_dump(doc)


class StartBench(HistoryBench):
    crash = Rollouts.crash

    def __init__(self, *texts):
        super().__init__()
        self.controllers = controllers(self.config, facts(), self.board, log_end=lambda *_: "")
        self.boot()
        self.apply(*texts)
        self.run_all()

    def offer(self, name="web", digest=NEW):
        """Record the running digest as its node would, and a newer one as a check would."""
        old = new = self.deployment(name)
        if not digests.has_record(old):
            new = digests.with_record(old, digests.Digests(first={"img:1": [OLD]}), "n1")
        over = digests.of(new)["img:1"]
        offer = offers.Offer(digest=digest, seen=self.now, over=over, is_new=True, version="2.0")
        text = offers.text(new, {"img:1": offer})
        self.commit(*edit(old, with_annotations(new, {f"{offers.PREFIX}n1": text})))

    def take(self, *names):
        result = start_update.take(map(self.deployment, names or ["web"]), self.snapshot, "n1")
        if result.writes:
            self.commit(*result.writes)
        return result

    def new_pod(self):
        for _ in range(3):
            self.settle()
            self.finish_deletions()
        return next(pod for pod in self.live() if digests.STAMP in pod.metadata.annotations)

    def said(self, name="web"):
        return item(self.deployment(name), self.snapshot, self.now, None)


def undo(site):
    doc = unstructure(web := site.deployment())
    asked = unstructure(with_annotations(web, {RESTORE_IMAGES: ""}))
    undone = chain.undo_images(AdmissionRequest(asked, doc, site.snapshot, site.config)).doc
    site.commit(*edit(web, structure_lenient(undone)))


def test_an_update_needs_no_policy_and_ends_after_its_probation():
    site = StartBench(service("web"))
    site.offer()
    site.advance(90)
    (image,) = site.said()["images"]
    assert (image["running"], image["offered"], image["age"]) == ("1" * 12, "2.0", "90s")
    assert "no health check" in site.said()["notes"][0]
    site.take()
    assert site.said()["state"] == "Updating"  # before any controller has seen it
    site.run_pod(site.new_pod())
    site.advance(50)
    assert site.said()["state"] == "Updating"
    site.advance(15)
    assert (site.said()["state"], site.said()["images"][0]["running"]) == ("Current", "2.0")


def test_a_failed_image_is_no_offer_until_the_tag_moves():
    site = StartBench(service("web"))
    site.offer()
    site.take()
    site.crash(site.new_pod())
    assert site.said()["state"] == "Updating"  # until the good version is ready
    site.run_all()
    said = site.said()
    assert (said["state"], said["images"][0]["running"]) == ("RolledBack", "1" * 12)
    assert "`edgek rollout retry deployment/web`" in said["notes"][0]
    assert site.take() == start_update.Taking()
    site.offer(digest=NEWER)
    assert site.said()["state"] == "Offered"
    assert site.take().writes


@pytest.mark.parametrize("then", ["edit", "undo"])
def test_a_failed_image_is_remembered_until_its_workload_is_named(then):
    site = StartBench(service("web"))
    site.offer()
    site.take()
    site.crash(site.new_pod())
    site.run_all()
    if then == "edit":
        site.apply(service("web", hostname="other"))
    else:
        undo(site)
    for _ in range(3):
        site.run_all()
        site.finish_deletions()
        site.advance(65)
    assert digests.of(site.deployment()) == {"img:1": OLD}
    assert site.take() == start_update.Taking()
    assert site.said()["state"] == "Skipped"
    assert "`edgek update deployment/web`" in site.said()["message"]
    assert item(site.deployment(), site.snapshot, site.now, None, named=True)["state"] == "Offered"
    retry = start_update.take([site.deployment()], site.snapshot, "n1", named=True)
    assert retry.writes
    site.offer(digest=NEWER)
    assert site.take().writes


def test_the_running_image_is_shown_by_its_version_label():
    site = StartBench(service("web"))
    site.offer()
    web = site.deployment()
    web = digests.with_record(web, evolve(digests.record_of(web), count=1), "n1")
    image = responses.stored({"Id": "a", "Labels": {"org.opencontainers.image.version": "1.4"}})
    ran, labels = {"img:1": ("a", [OLD])}, {image.id: image.version}
    web = pins.with_pod_digests(web, site.live()[0], ran, site.snapshot, "n1", "amd64", labels)
    assert item(web, site.snapshot, site.now, None)["images"][0]["running"] == "1.4"


def test_a_project_has_one_update_at_a_time():
    site = StartBench(service("web"), service("db"), service("other", "shop"))
    for name in ("web", "db", "other"):
        site.offer(name)
    site.take()
    assert "another update is under way" in site.take("db").refusal
    site.run_all()
    assert "`edgek why deployment/web`" in site.take("db").refusal
    assert site.take("other").writes
    site.advance(65)
    assert site.take("db").writes


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"replicas": 0}, "edgek start deployment/db"),
        ({"paused": True}, "edgek rollout resume deployment/db"),
        ({"strategy": {"type": "RollingUpdate"}}, "data: Keep"),
    ],
)
def test_what_could_not_be_undone_is_left_out(spec, why):
    site = StartBench(claim_yaml(), service("web"), service("db", claims=["data"], spec=spec))
    site.offer("db")
    assert why in site.take("db").refusal
    site.offer()
    assert [notice.about.key.name for notice in site.take("db", "web").notices] == ["web"]
    assert site.said("db")["state"] == "Skipped"


def test_data_without_a_good_version_is_updated_only_with_keep():
    site = StartBench(claim_yaml(), service("web", claims=["data"]))
    site.offer()
    assert site.said()["state"] == "Offered"
    site.run_pod(site.live()[0], ready=False)
    assert "no good version" in site.take().refusal
    site.apply(rollback_policy(data="Keep"))
    site.settle()
    assert site.take().writes


@pytest.mark.parametrize("opens", [True, False])
def test_published_ports_stand_in_for_a_health_check(opens):
    site = StartBench(service("web", containers=PUBLISHED, spec={"progressDeadlineSeconds": 200}))
    site.offer()
    assert "published TCP ports" in site.said()["notes"][0]
    site.take()
    site.run_pod(site.new_pod())
    pod = site.new_pod()
    closed = evolve(pod.status, conditions=(*pod.status.conditions, Sockets((80,)).condition()))
    site.commit(PutStatus(pod.key, unstructure_part(closed)))
    site.advance(150)
    assert update_of(site.snapshot.get(Deployment, "default", "web")).state == PROBATION
    if opens:
        site.commit(PutStatus(pod.key, unstructure_part(pod.status)))
    site.advance(60)
    update = update_of(site.deployment())
    assert update.state == (PASSED if opens else ROLLED_BACK)
    assert ("nothing listens on its published port 80" in update.fault) != opens


def test_in_a_group_only_the_changed_member_shows_progress():
    group = Project(
        *database(), member("web", needs="db=healthy"), policy=group_policy(ruled=False)
    )

    def states():
        said = (item(group.deployment(n), group.snapshot, group.now, None) for n in ("web", "db"))
        return [each["state"] for each in said]

    def take(name):
        old = group.deployment(name)
        group.commit(*edit(old, digests.taken(old, {f"{name}:1": NEW}, "n1")))
        group.work()

    take("db")
    assert states() == ["Current", "Updating"]
    group.work(65)
    group.scale("db", 0)
    take("web")
    assert states() == ["Waiting", "Current"]
    group.scale("db", 1)
    group.work()
    assert states() == ["Updating", "Current"]
    group.advance(10)
    group.crash("web")
    assert states() == ["Updating", "Current"]
    group.work()
    assert states() == ["RolledBack", "Current"]


@pytest.mark.parametrize("ruled", [False, True])
def test_a_member_tries_its_failed_image_again_after_an_undo(ruled):
    group = Project(*database(), member("web"), policy=group_policy(ruled=ruled))
    offer = offers.Offer(digest=NEW, over=OLD, is_new=True)
    text = offers.text(web := group.deployment(), {"web:1": offer})
    new = digests.with_record(web, digests.Digests(first={"web:1": [OLD]}), "n1")
    group.commit(*edit(web, with_annotations(new, {f"{offers.PREFIX}n1": text})))
    for _ in range(2):
        group.commit(
            *start_update.take([group.deployment()], group.snapshot, "n1", named=True).writes
        )
        group.work()
        assert NEW in group.pod_of("web").metadata.annotations[digests.STAMP]
        group.advance(10)
        group.crash("web")
        group.work()
        undo(group)
        group.work(125)
        assert update_of(group.deployment()).state != ROLLED_BACK  # `rollout retry` relies on it.
        assert (
            start_update.take([group.deployment()], group.snapshot, "n1") == start_update.Taking()
        )

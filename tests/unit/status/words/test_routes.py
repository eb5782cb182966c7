"""The verdicts on Services and routes have one next step, in the words of their owner."""

import json

import pytest

from edgek.api.answers.messages import lines
from edgek.api.codec import structure_lenient
from edgek.api.core import Service
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.meta import Condition
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.store.api import PutStatus
from edgek.network.backends import Sockets
from edgek.status.behaviours import backends, lan
from edgek.status.behaviours.registry import summary
from edgek.status.notifications import record
from edgek.status.notifications.decision import Decider, Moment
from edgek.status.notifications.messages import render
from edgek.status.words.translate import message_of
from edgek.util.classes import evolve
from tests.site.wording import KUBERNETES_WORD
from tests.support.objects.compose import Result
from tests.support.objects.storagekit import three_nodes
from tests.support.services import webhook
from tests.unit.status.behaviours.delivered import cases_routes
from tests.unit.status.behaviours.delivered.case import applied

UP = "edgek compose up -d"
ROUTED = """
name: default
services:
  my_web:
    image: "app:1"
    restart: always
    labels:
      traefik.enable: "true"
      traefik.http.routers.web.rule: Host(`web.test`)
      traefik.http.services.web.loadbalancer.server.port: "80"
"""


def objects(text=ROUTED, without=""):
    docs = Result(text, node="n2").docs
    return [json.dumps(doc) for name, doc in docs.items() if name != without]


def after(*steps):
    cluster = three_nodes()
    for step in steps:
        step(cluster)
    return cluster


def told(cluster):
    causes = summary(cluster.snapshot, cluster.now).causes
    (cause,) = (it for it in causes if it.state == "Unsettled")
    return cause, message_of(cause, cluster.snapshot, cluster.now)


def in_owners_words(cluster):
    _, message = told(cluster)
    text = "\n".join(lines(message, with_choices=True))
    assert not KUBERNETES_WORD.search(text), text
    assert (message["service"], message["command"]) == ("my_web", UP)
    assert message["now"]
    return message


def test_a_route_without_its_container():
    rest = objects(f'{ROUTED}  db: {{image: "db:1", restart: always}}', "Deployment/my-web")
    message = in_owners_words(after(applied(*rest, wait_s=60)))
    assert message["happened"] == "Service my_web of default: it has a route, but no container."


def test_a_route_that_another_has():
    older = cases_routes.ingress_yaml("first", "web.test/ Prefix web:80")
    cluster = after(applied(*cases_routes.SITE[:2], older, wait_s=60), applied(*objects()))
    assert "change its router's rule in the Compose file" in in_owners_words(cluster)["next"]


def test_a_middleware_that_does_not_exist():
    text = f"{ROUTED}      traefik.http.routers.web.middlewares: other-auth@kubernetescrd\n"
    assert "middlewares" in in_owners_words(after(applied(*objects(text))))["happened"]


def test_a_wrong_port_is_corrected_in_the_file_and_never_by_a_patch():
    wrong = cases_routes.reporting(Sockets((80,), (9000,)), *objects())
    message = in_owners_words(after(wrong))
    assert message["next"].startswith("if you meant port 9000, correct the port in the Compose")


def test_a_service_whose_addresses_are_changing():
    cluster = after(applied(*objects()))
    service = next(it for it in cluster.snapshot.list(Service) if it.spec.ports)
    found = backends._readiness(service, cluster.live(), (), cluster.snapshot, cluster.now)
    assert (found.state, found.reason) == ("Settling", "its endpoints are being updated")
    assert not KUBERNETES_WORD.search(found.told.happened)


@pytest.mark.parametrize(("reason", "host"), [("NotGranted", True), ("InUse", False)])
def test_a_lan_address_is_granted_on_the_services_host(reason, host, monkeypatch):
    cluster = after(applied(*objects()))
    (pod,), service = cluster.live(), cluster.snapshot.list(Service)[0]
    monkeypatch.setattr(lan, "lan_policy", lambda *_: service)  # any object of the file
    said = "its node has no grant for a LAN" if host else "the machine 02:00 has 192.0.2.9"
    condition = Condition(
        type=LAN_ADDRESS,
        status="False",
        reason=reason,
        message=said,
        last_transition_time=pod.metadata.creation_timestamp,
    )
    found = lan.lacking(pod, condition, cluster.snapshot, cluster.now + 600)
    assert not KUBERNETES_WORD.search(found.told.happened)
    assert found.steps[0].host == (pod.spec.node_name if host else "")
    assert str(found.steps[-1].command) == ("sudo edgek host lan INTERFACE" if host else UP)


def test_a_notification_gives_manifests_three_parts_and_its_released_keys():
    wish = cases_routes.service_yaml(extra="  type: LoadBalancer\n  loadBalancerIP: 192.0.2.7\n")
    cause, advice = told(after(applied(cases_routes.WEB, wish)))
    spec, decider = structure_lenient(webhook.notifier()).spec, Decider("n1", "uid", 0.0)
    decider.see(spec, record.NotifierRecord(), [evolve(cause, message=advice)], Moment(0, 0), True)
    sent = json.loads(render(spec, decider.begin()).body)
    _, happened, now, step, *_ = sent["text"].splitlines()
    assert happened == f"- Service default/web: {cause.reason}"
    assert now == "  It has no address on the LAN."
    assert step.startswith("  Next: use a port of every host instead with `edgek patch service/web")
    assert step.endswith("`edgek why service/web` has the other choices.")
    assert "message" not in sent["reasons"][0]
    assert sent["reasons"][0]["remedy"] == cause.remedy
    assert decider.record.causes[cause.id].happened == ""


@pytest.mark.parametrize(
    ("verb", "action"), [("logs", "logs"), ("dismiss", "dismiss"), ("edit", "")]
)
def test_the_button_for_manifests_follows_from_the_command_and_not_from_the_sentence(verb, action):
    cluster = after(applied(*cases_routes.SITE))
    step = Step("see `edgek logs web`, and run", edgek(verb, "pod/web"))
    cause = webhook.cause("web", steps=step)
    assert message_of(cause, cluster.snapshot, cluster.now)["action"] == action


def test_a_missing_secret_comes_with_the_command_that_creates_it():
    cluster = after(applied(cases_routes.WEB))
    (pod,) = cluster.live()
    waiting = {"reason": "CreateContainerConfigError", "message": 'secret "smtp" not found'}
    waiting["facts"] = {"cause": "MissingObject", "kind": "secret", "name": "smtp"}
    statuses = [{"name": pod.spec.containers[0].name, "state": {"waiting": waiting}}]
    cluster.commit(PutStatus(pod.key, {"phase": "Pending", "containerStatuses": statuses}))
    cluster.advance(60)
    assert told(cluster)[1]["command"].startswith("edgek create secret generic smtp ")

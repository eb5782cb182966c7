"""The verdicts of routes beyond the table: who is blamed, what time changes, and no false alarm."""

from types import SimpleNamespace

import pytest
import yaml
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.core import Secret, Service
from edgek.api.decoding.validation import warnings
from edgek.api.ingress import Ingress
from edgek.api.kinds.node import BACKENDS_REACHED, ROUTE_REFUSED, ROUTES_SERVED
from edgek.api.machinery.times import epoch_to_wire
from edgek.api.meta import Condition
from edgek.api.networkpolicy import NetworkPolicy
from edgek.controllers.runtime.writes import put_status
from edgek.network.backends import Sockets, near_miss
from edgek.network.routes.certificates import validity
from edgek.server.native.insight import _covered
from edgek.status.behaviours.registry import explain, settled, summary
from tests.support.benches.controllerkit import START, Bench, deployment_yaml, service_yaml
from tests.support.objects.ingresses import ingress_yaml, key_pair, secret_yaml
from tests.support.objects.storagekit import three_nodes
from tests.unit.status.behaviours.delivered.case import applied
from tests.unit.status.behaviours.delivered.cases_routes import (
    CHART,
    DAY,
    RANGES,
    RULE,
    SITE,
    TYPO,
    WEB,
    certified,
    policy,
    reporting,
    to_port,
)


@pytest.fixture
def cluster():
    return three_nodes()


def verdict(cluster, cls, after_s=0):
    obj = cluster.snapshot.get(cls, "default", "web")
    return settled(obj, cluster.snapshot, cluster.now + after_s)


def why(cluster, cls):
    return explain(cluster.snapshot.get(cls, "default", "web"), cluster.snapshot, cluster.now)


def causes(cluster):
    found = summary(cluster.snapshot, cluster.now).causes
    return [(c.key.kind, c.state, [key.name for key in c.affects]) for c in found]


def test_a_fault_that_two_routes_share_is_one_cause(cluster):
    certified(last_day=-1)(cluster)
    applied(ingress_yaml("api", "web.test/api Prefix web:80", more="tls: [{secretName: web}]"))(
        cluster
    )
    assert causes(cluster) == [("Secret", "Unsettled", ["api", "web"])]
    certified(last_day=3)(cluster)
    assert causes(cluster) == [("Secret", "Warning", ["api", "web"])]
    assert ["expires at" in warning.text for warning in verdict(cluster, Ingress).warnings] == [
        True
    ]
    certified()(cluster)
    applied(TYPO)(cluster)
    assert causes(cluster) == [("Service", "Unsettled", ["api", "web"])]


def test_a_user_who_may_not_read_the_secret_is_warned_under_the_route(cluster):
    certified(last_day=3)(cluster)

    def seen_without(*kinds):
        context = SimpleNamespace(may=lambda verb, key: key.kind not in kinds)
        causes = _covered(context, summary(cluster.snapshot, cluster.now).causes)
        return [(it.key.kind, it.source.kind, "expires at" in it.reason) for it in causes]

    assert seen_without() == [("Secret", "Secret", True)]
    assert seen_without("Secret") == [("Ingress", "Ingress", True)]
    assert seen_without("Secret", "Ingress") == []


def test_a_certificate_says_when_time_will_change_its_verdict(cluster):
    certified(first_day=30 / DAY, last_day=90)(cluster)
    after_s, seen = 0, []
    while True:
        found = verdict(cluster, Secret, after_s)
        assert verdict(cluster, Ingress, after_s).state == found.state
        seen.append(
            (round((cluster.now + after_s - START) / DAY), found.state, len(found.warnings))
        )
        if found.changes_in_s is None:
            break
        after_s += found.changes_in_s
    assert seen == [(0, "Settling", 0), (0, "Settled", 0), (76, "Settled", 1), (90, "Unsettled", 0)]


def test_nothing_renews_a_short_lived_certificate_that_is_self_signed(cluster):
    certified(first_day=-1, last_day=5)(cluster)
    assert verdict(cluster, Secret).warnings


def test_a_certificate_is_parsed_once_and_only_if_a_route_serves_it(cluster):
    validity.cache_clear()
    applied(*SITE, secret_yaml("unused", key_pair(valid=(1.6e9, 1.7e9))))(cluster)
    assert (causes(cluster), validity.cache_info().misses) == ([], 0)
    certified()(cluster)
    assert (causes(cluster), causes(cluster), validity.cache_info().misses) == ([], [], 1)


@pytest.mark.parametrize(
    ("tls", "names", "state"),
    [
        ("{hosts: ['*.test'], secretName: web}", ["WEB.test"], "Settled"),
        ("{hosts: ['*.test'], secretName: web}", ["other.test"], "Unsettled"),
        ("{hosts: [web.test], secretName: web}", [], "Settled"),  # by its common name
        ("{hosts: [web.test, www.test], secretName: web}", ["web.test"], "Unsettled"),
        ("{secretName: web}", ["other.test"], "Unsettled"),
        ("{secretName: web}, {hosts: [web.test], secretName: good}", ["other.test"], "Settled"),
        ("{hosts: [other.test], secretName: web}", ["other.test"], "Settled"),
    ],
)
def test_the_names_that_a_certificate_must_match(tls, names, state):
    bench = Bench()
    bench.apply(secret_yaml("web", key_pair(names=names)), secret_yaml("good", key_pair()))
    bench.apply(WEB, service_yaml(), ingress_yaml("web", RULE, more=f"tls: [{tls}]"))
    bench.run_all()
    assert verdict(bench, Ingress).state == state
    assert any(
        "browsers refuse the certificate of Secret web" in line for line in why(bench, Ingress)
    ) == (not names)


@pytest.mark.parametrize(
    ("selector", "meant"),
    [
        ({"app": "Shop-frnt"}, {"app": "shop-front"}),
        ({"app": "shop-api", "teir": "back"}, {"app": "shop-api", "tier": "back"}),
        ({"app": "mail", "tier": "back"}, None),
        ({"role": "mail"}, None),
    ],
)
def test_near_misses(selector, meant):
    labels = [{"app": "shop-api", "tier": "back"}, {"app": "shop-front"}, {}]
    assert near_miss(selector, labels) == meant


def test_an_old_replica_set_does_not_hide_a_lost_label(cluster):
    labelled = WEB.replace("{labels: {app: web}", "{labels: {app: web, v: one}")
    applied(labelled, service_yaml().replace("app: web", "app: web, v: one"), SITE[2])(cluster)
    applied(WEB)(cluster)
    assert verdict(cluster, Service).state == "Unsettled"


def test_a_workload_that_has_no_pod_yet_is_the_cause(cluster):
    applied(deployment_yaml(replicas=0), *SITE[1:])(cluster)
    cluster.scale("web", 1)
    assert [key.kind for key in verdict(cluster, Service).causes] == [Deployment.KIND]
    assert verdict(cluster, Ingress).state == "Settling"


def test_a_closed_port_waits_for_a_new_pod_and_for_a_rollout(cluster):
    reporting(Sockets((8081,), (8080,)), WEB, to_port(8081), SITE[2], wait_s=1)(cluster)
    found = verdict(cluster, Ingress)
    assert found.state == "Settling"
    assert verdict(cluster, Ingress, found.changes_in_s).state == "Unsettled"
    cluster.advance(60)
    cluster.apply(deployment_yaml(replicas=1, image="img:2"))
    cluster.settle()
    assert verdict(cluster, Ingress).state == "Settling"
    cluster.serve()
    assert causes(cluster) == []


def test_an_unused_port_counts_only_if_it_is_routed_to(cluster):
    two = service_yaml(ports="[{name: a, port: 80, targetPort: 81}, {name: b, port: 8080}]")
    reporting(Sockets((81,), (8080,)), WEB, two)(cluster)
    assert causes(cluster) == []
    applied(SITE[2], ingress_yaml("good", "good.test/ Prefix web:b"))(cluster)
    assert causes(cluster) == [("Service", "Unsettled", ["web"])]


@pytest.mark.parametrize(
    ("rules", "state"),
    [
        (
            "[{from: [{ipBlock: {cidr: 10.42.0.0/16}}], ports: [{port: 8000, endPort: 8080}]}]",
            "Settled",
        ),
        ("[{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.42.0.0/16]}}]}]", "Unsettled"),
        ("[{from: [{ipBlock: {cidr: '::/0'}}]}]", "Unsettled"),
        ("[{from: [{namespaceSelector: {}}]}]", "Unsettled"),
        ("[{ports: [{port: 8080, protocol: UDP}]}]", "Unsettled"),
    ],
)
def test_a_second_policy_can_admit_the_proxy(cluster, rules, state):
    applied(*SITE, policy("[]", "deny", "{}"), policy(rules))(cluster)
    assert verdict(cluster, Ingress).state == state


@pytest.mark.parametrize(
    ("named", "state"),
    [
        ("Ingress default/web", "Unsettled"),
        ("Ingress default/web, Ingress other/secret", "Unsettled"),
        ("Ingress default/web2, Ingress other/web", "Settled"),
    ],
)
def test_a_route_that_haproxy_refuses_unsettles_only_its_ingress(cluster, named, state):
    applied(*SITE)(cluster)
    node, message = cluster.node("n2"), f"HAProxy refuses a part of {named}: Ingress default/web,"
    facts = dict.fromkeys(named.split(", "), "refused")
    refused = Condition(
        type=ROUTES_SERVED, status="False", reason=ROUTE_REFUSED, message=message, facts=facts
    )
    conditions = (*node.status.conditions, refused)
    cluster.commit(*put_status(node, evolve(node.status, conditions=conditions)))
    assert verdict(cluster, Ingress).state == state
    assert "other/" not in verdict(cluster, Ingress).reason


@pytest.mark.parametrize("name", ["web", "web2"])
def test_requests_that_keep_failing_unsettle_only_their_ingress(cluster, name):
    applied(*SITE)(cluster)
    node, (old, new) = cluster.node("n2"), (epoch_to_wire(cluster.now - s) for s in (56, 14))
    failures = {
        "Ingress a/web": {"fault": "no", "remedy": "no", "since": old},
        f"Ingress default/{name}": {"fault": "down", "remedy": "mend", "since": new},
    }
    facts = {f"{key} {fact}": v for key, each in failures.items() for fact, v in each.items()}
    failing = Condition(type=BACKENDS_REACHED, status="False", reason="Failing", facts=facts)
    conditions = (*node.status.conditions, failing)
    cluster.commit(*put_status(node, evolve(node.status, conditions=conditions)))
    found = verdict(cluster, Ingress)
    if name == "web":
        told = ("Unsettled", "its requests fail on host n2: down", "mend")
        assert (found.state, found.reason, found.remedy) == told
        assert 14 <= found.since_s < 15
    else:
        assert found.state == "Settled"


def test_a_lone_host_always_reaches_its_pods():
    bench = Bench()
    bench.apply(*SITE, policy(CHART))
    bench.run_all()
    assert causes(bench) == []


@pytest.mark.parametrize(
    ("cls", "text", "words"),
    [
        (
            Service,
            service_yaml().replace(
                "name: web", "name: web, annotations: {lbipam.cilium.io/ips: x}"
            ),
            "ignores annotation lbipam.cilium.io/ips: set spec.loadBalancerIP",
        ),
        (NetworkPolicy, policy("[], policyTypes: [Ingress], egress: [{}]"), "add Egress to"),
    ],
)
def test_an_ignored_wish_is_said_at_apply_and_in_why(cls, text, words):
    (warning,) = warnings(yaml.safe_load(text))
    bench = Bench()
    bench.apply(text)
    assert words in warning
    assert words in why(bench, cls)[0]


@pytest.mark.parametrize(
    ("value", "bad"),
    [("10.0.0.0/8, ::/0", ""), (" ", ""), ("10.0.0.0/8,", "''"), ("l\nän", r"'l\n\xe4n'")],
)
def test_invalid_source_ranges_draw_a_warning_of_one_line(value, bad):
    doc = yaml.safe_load(service_yaml(extra="  type: LoadBalancer\n"))
    doc["metadata"]["annotations"] = dict.fromkeys(yaml.safe_load(RANGES), value)
    assert [f"has {bad}, which" in text for text in warnings(doc)] == [True] * bool(bad)


@pytest.mark.parametrize(("name", "state"), [("web", "Unsettled"), ("web2", "Settled")])
@pytest.mark.parametrize(("type_", "fact"), [(ROUTES_SERVED, ""), (BACKENDS_REACHED, " fault")])
def test_the_facts_of_a_proxy_count_whatever_its_message(cluster, type_, fact, name, state):
    applied(*SITE)(cluster)
    node, facts = cluster.node("n2"), {f"Ingress default/{name}{fact}": "down"}
    told = Condition(type=type_, status="False", reason=ROUTE_REFUSED, message="new", facts=facts)
    conditions = (*node.status.conditions, told)
    cluster.commit(*put_status(node, evolve(node.status, conditions=conditions)))
    assert verdict(cluster, Ingress).state == state

"""Each root cause is told once, under the object that a person wrote."""

import json

import pytest
from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.cluster.membership import Peer, State, View
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    WARNING,
    Caution,
    Verdict,
)
from edgek.status.behaviours import registry
from edgek.status.explain.causes import summary_of
from tests.support.benches.controllerkit import deployment_yaml, service_yaml
from tests.support.benches.historykit import HistoryBench
from tests.support.objects.verdicts import INGRESS, container
from tests.support.server.rolekit import doc
from tests.unit.status.settledness.loops import ALICE, AUTOSCALER, scale

NODE = ObjectKey("Node", "", "n1")
WEB, SERVICE, ROUTE, CLAIM = (
    ObjectKey(kind, "default", "web")
    for kind in ("Deployment", "Service", "Ingress", "PersistentVolumeClaim")
)


@pytest.fixture
def bench():
    b = HistoryBench()
    b.apply(deployment_yaml(replicas=2), service_yaml())
    b.settle()
    return b


def told(bench):
    return [(cause.state, cause.key) for cause in bench.summary().causes]


def block(bench, waiting, message="", prefix="web"):
    for pod in bench.live():
        if pod.metadata.name.startswith(prefix):
            container(bench, pod, waiting=waiting, message=message)


def causes(*answers):
    return summary_of(answers, Index()).causes


def test_a_rollout_is_one_change_with_the_progress_of_the_whole(bench):
    (cause,) = bench.summary().causes
    assert (cause.state, cause.key, cause.source) == (SETTLING, WEB, WEB)
    assert cause.reason.startswith("2 of 2 pods updated, 0 available")
    assert cause.affects == (SERVICE,)
    bench.run_all()
    assert told(bench) == []


def test_a_missing_image_is_one_cause_with_its_whole_hint_as_the_remedy(bench):
    bench.apply(INGRESS, deployment_yaml("web2", replicas=1), deployment_yaml("other", image="o:1"))
    bench.settle()
    hint = f"import it with `edgek image import {'x' * 300}`"
    block(bench, "ErrImagePull", f"not found (hint: {hint})")
    missing, rollout = bench.summary().causes
    assert (missing.state, missing.key, missing.source.kind) == (UNSETTLED, WEB, "Pod")
    assert missing.reason == "container c is in ErrImagePull: not found"
    assert missing.remedy == f"{hint}, or correct the image's name: edgek edit deployment/web"
    assert missing.affects == (WEB._replace(name="web2"), ROUTE, SERVICE)
    assert (rollout.state, rollout.key.name) == (SETTLING, "other")


def test_an_id_lasts_while_pods_counts_and_states_change(bench):
    block(bench, "ErrImagePull")
    (first,) = bench.summary().causes
    for pod in bench.pods():
        bench.delete(type(pod), pod.metadata.name, grace_s=0)
    bench.scale("web", 3)
    bench.settle()
    block(bench, "ImagePullBackOff")
    bench.advance(2 * PATIENCE_S)
    assert [cause.id for cause in bench.summary().causes] == [first.id]


def test_a_missed_deadline_stays_one_cause_when_its_pods_are_late_too():
    bench = HistoryBench()
    bench.apply(deployment_yaml(extra="  progressDeadlineSeconds: 30\n"))
    bench.advance(40)
    (first,) = bench.summary().causes
    bench.advance(PATIENCE_S)
    (later,) = bench.summary().causes
    assert (first.source.kind, later.source.kind, later.id) == ("Deployment", "Pod", first.id)


def test_a_dead_host_is_one_cause(bench):
    bench.apply(INGRESS)
    bench.run_all()
    bench.see_away("n1")
    bench.settle()
    (cause,) = bench.summary().causes
    assert (cause.state, cause.key) == (UNSETTLED, NODE)
    assert cause.affects == (WEB, ROUTE, SERVICE)


def test_a_removed_host_does_not_advise_removing_the_others(bench):
    peers = {"n1": Peer(name="n1", node_id="1", state=State.DEAD)}
    view = View(me="n0", peers=peers, removed_by="n1")
    bench.cache.present(LivenessTracker("n0", 0.0).look(view, ["n1"], wall=bench.now, mono=600.0))
    (cause,) = (cause for cause in bench.summary().causes if cause.key == NODE)
    assert cause.reason.startswith("this host was removed")
    assert "edgek join" in cause.remedy


def test_an_owners_own_problem_is_not_hidden_by_that_of_its_pods(bench):
    scale(bench, [(ALICE, 8), ("bob", 2)] * 3)
    block(bench, "CreateContainerConfigError")
    found = {(c.key, c.source.kind, c.recurring) for c in bench.summary().causes}
    assert found == {(WEB, "Pod", False), (WEB, "Deployment", True)}


def test_an_autoscaler_and_its_target_oscillate_as_one(bench):
    bench.run_all()
    bench.apply(AUTOSCALER)
    scale(bench, [("", n) for n in (4, 1, 5, 2, 6, 1, 3)], pause_s=20)
    (cause,) = (cause for cause in bench.summary().causes if cause.state == UNSETTLED)
    assert (cause.key.kind, cause.recurring, cause.affects) == ("Autoscaler", True, (WEB,))
    assert cause.remedy


@pytest.mark.parametrize(
    ("of_node", "expected"), [(SETTLING, SETTLING), (UNSETTLED, UNSETTLED), (SETTLED, UNSETTLED)]
)
def test_a_consequence_of_what_is_settling_is_settling(bench, monkeypatch, of_node, expected):
    verdicts = {"Pod": Verdict(UNSETTLED, "it waits", causes=(NODE,)), "Node": Verdict(of_node)}
    load = registry._load

    def replaced(kind):
        fixed = evolve(load(kind), settled=lambda *_: verdicts[kind])
        return fixed if kind in verdicts else load(kind)

    monkeypatch.setattr(registry, "_load", replaced)
    for obj in (bench.pods()[0], bench.sets()[0], bench.deployment(), bench.service()):
        assert bench.verdict(obj).state == expected
    assert told(bench) == [(expected, WEB if of_node == SETTLED else NODE)]
    verdicts["Node"] = Verdict(UNSETTLED, "a ring", causes=(bench.pods()[0].key,))
    assert [state for state, _ in told(bench)] == [UNSETTLED]


def test_an_owner_passes_on_the_pod_that_it_quotes_whatever_it_says(bench):
    pod = bench.pods()[0].key

    def sources(of_owner):
        answers = [(WEB, of_owner), (pod, Verdict(UNSETTLED, "it fails"))]
        return [cause.source for cause in summary_of(answers, bench.snapshot).causes]

    assert sources(Verdict(UNSETTLED, "other words", quotes=(pod,))) == [pod]
    assert sources(Verdict(UNSETTLED, f"unlike {pod}, it fails by itself")) == [WEB, pod]


def test_verdicts_that_explain_each_other_are_one_cause():
    ring = [(a, Verdict(UNSETTLED, "x", causes=(b,))) for a, b in ((WEB, CLAIM), (CLAIM, WEB))]
    (cause,) = causes(*ring)
    assert {cause.key, *cause.affects} == {WEB, CLAIM}


def test_another_problem_of_one_object_has_another_id():
    def id_of(reason):
        return causes((NODE, Verdict(UNSETTLED, reason)))[0].id

    assert id_of("a manifest file is refused: a.yaml") != id_of("node n1 is away since 10:00")
    assert id_of("1 pod is late: web-a1") == id_of("12 pods are late: web-b2")


def test_warnings_change_no_state_and_keep_their_ids_as_time_passes():
    def summary(left):
        warnings = [Caution(f"its certificate expires in {left}", f"renew {n}") for n in "ab"]
        return summary_of([(ROUTE, Verdict(SETTLED, warnings=tuple(warnings)))], Index())

    early, late = summary("13 days"), summary("5 hours")
    assert (early.state, early.objects) == (SETTLED, ())
    assert [(c.state, c.remedy) for c in late.causes] == [(WARNING, f"renew {n}") for n in "ab"]
    assert [c.id for c in early.causes] == [c.id for c in late.causes]


def routes_with(annotation, value, tls=False):
    for name, namespace in (("a", "default"), ("b", "default"), ("c", "other")):
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
        spec = {"rules": [{"host": f"{name}.test", "http": {"paths": paths}}]}
        spec["tls"] = [{"hosts": [f"{name}.test"], "secretName": name}] * tls
        marks = {annotation: value, "edgek.dev/approved": "true"}
        yield json.dumps(doc("Ingress", name, namespace, {"annotations": marks}, spec=spec))


@pytest.mark.parametrize("missing", ["Secret", "Middleware", "ClusterIssuer"])
def test_what_several_routes_lack_is_one_cause(bench, missing):
    service = doc("Service", "web", "other", spec={"ports": [{"port": 80}]})
    bench.apply(json.dumps(doc("Namespace", "other")), json.dumps(service))
    if missing == "ClusterIssuer":
        bench.apply(*routes_with("cert-manager.io/cluster-issuer", "gone", tls=True))
    else:
        named = "traefik.ingress.kubernetes.io/router.middlewares"
        bench.apply(*routes_with(named, "default-login@kubernetescrd"))
    if missing == "Secret":
        login = doc("Middleware", "login", "default", spec={"basicAuth": {"secret": "users"}})
        bench.apply(json.dumps(login))
    bench.settle()
    (cause,) = (it for it in bench.summary().causes if f"there is no {missing}" in it.reason)
    assert {"a", "b", "c"} <= {key.name for key in (cause.key, *cause.affects)}

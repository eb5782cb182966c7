"""Jobs wait their turn: the order, the verdicts and the places."""

import json

import pytest
from attrs import evolve

from edgek.api.kinds.job import NAME_LABELS, ORDER, Job
from edgek.api.meta import ObjectKey
from edgek.api.quantity import Quantity
from edgek.api.stored.home import HOME
from edgek.cluster.cache.node_liveness import Away
from edgek.cluster.store.api import Apply
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest, Tally
from edgek.controllers.scheduler import placement
from edgek.controllers.scheduler.queue import Queue
from edgek.status.behaviours import registry
from edgek.status.behaviours.job import JOB
from edgek.status.explain.queued import STILL_S
from tests.support.benches.controllerkit import Bench, deployment_yaml, facts
from tests.support.objects.memberkit import node

GPU = "nvidia.com/gpu"
TWO_CORES = {"resources": {"requests": {"cpu": "2"}}}


@pytest.fixture
def bench():
    host = facts(cpu="2")
    amounts = {**host.capacity, GPU: Quantity.parse("1")}
    return Bench(host=evolve(host, capacity=amounts, allocatable=amounts))


def job(name, amount="2", resource="cpu", **pod):
    limits = {resource: amount} if amount else {}
    container = {"name": "c", "image": "a", "args": [name], "resources": {"limits": limits}}
    spec = {"template": {"spec": {"restartPolicy": "Never", "containers": [container], **pod}}}
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": meta, "spec": spec}


def submit(bench, *docs):
    """Apply one file. Its last Job gets a pod first."""
    tally, writes = Tally(), []
    for doc in docs:
        key = ObjectKey("Job", "default", doc["metadata"]["name"])
        how = {"apply": True, "home": lambda: {HOME: "n1"}, "tally": tally}
        request = AdmissionRequest(doc, bench.store.get(key), bench.snapshot, **how)
        writes.append(Apply(key, chain.run(request, chain.STEPS).doc))
    bench.commit(*reversed(writes))
    bench.run_all()


def running(bench):
    return {p.key.name.split("-")[0]: p for p in bench.live() if p.status.phase == "Running"}


def finish(bench, name):
    bench._status(running(bench)[name], phase="Succeeded", ready=False)
    bench.run_all()


def causes(bench):
    return registry.summary(bench.snapshot, bench.now).causes


def states(bench):
    cell = JOB.live_columns(bench.snapshot, lambda *_: True)[1].cell
    return {d["metadata"]["name"]: cell(d, bench.now) for d in bench.store.list("Job").docs}


def web(**how):
    text = deployment_yaml(replicas=1, **how)
    return text.replace("name: c,", "name: c, resources: {requests: {cpu: '1'}},")


@pytest.mark.parametrize("wants", [("2", "cpu"), ("1", GPU)])
@pytest.mark.parametrize("files", [["zbya"], "zbya"])
def test_jobs_of_one_second_start_in_order_and_take_one_line(bench, wants, files):
    for names in files:
        submit(bench, *(job(name, *wants) for name in names))
    assert states(bench) == {"z": "Running", "b": "Queued:1", "y": "Queued:2", "a": "Queued:3"}
    (cause,) = causes(bench)
    assert cause.state == "Settling"
    assert cause.reason.endswith("waits its turn in a queue of 3 Jobs")
    for name in "zbya":
        assert set(running(bench)) == {name}
        finish(bench, name)
    assert not causes(bench)


def test_a_writer_cannot_choose_or_change_a_place(bench):
    pushy = job("a")
    pushy["metadata"]["annotations"] = {ORDER: "0"}
    submit(bench, job("c"), job("b"), pushy)
    submit(bench, pushy, job("b"))
    assert states(bench) == {"c": "Running", "b": "Queued:1", "a": "Queued:2"}


def test_priority_goes_before_age(bench):
    kind = "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\n"
    bench.apply(kind + "value: 1000\npreemptionPolicy: Never\n")
    submit(bench, job("a"), job("b"))
    submit(bench, job("c", priorityClassName="high"))
    finish(bench, "a")
    assert set(running(bench)) == {"c"}


def test_only_a_job_without_requests_passes_a_large_one(bench):
    submit(bench, job("a", "1"), job("large"), job("b", "1"), job("free", ""))
    assert set(running(bench)) == {"a", "free"}
    finish(bench, "a")
    assert set(running(bench)) == {"large", "free"}


def test_a_job_that_no_longer_fits_is_a_problem_and_holds_nothing_up(bench):
    submit(bench, job("a", "500m"), job("large"), job("b", "500m"))
    bench.apply(web())
    bench.run_all()
    assert states(bench) == {"a": "Running", "large": "Pending", "b": "Running"}
    (cause,) = causes(bench)
    assert (cause.state, cause.key.name) == ("Unsettled", "large")
    assert "Insufficient cpu" in cause.reason


def test_a_service_gets_the_next_room(bench):
    submit(bench, *(job(name, "1") for name in "abcd"))
    bench.advance(5)
    bench.apply(web())
    bench.run_all()
    assert {cause.state for cause in causes(bench)} == {"Settling"}
    bench.advance(601)
    assert "waits for running Jobs to end" in causes(bench)[0].reason
    assert causes(bench)[0].state == "Unsettled"
    finish(bench, "a")
    assert set(running(bench)) == {"b", "web"}


def test_a_service_keeps_its_room_between_two_versions(bench):
    recreate = "  strategy: {type: Recreate}\n"
    bench.apply(web(extra=recreate))
    bench.settle()
    submit(bench, job("a", "1"), job("b", "1"))
    bench._status(running(bench)["web"], ready=False)  # So it need not fetch the next image.
    bench.apply(web(extra=recreate, image="img:2"))
    bench.settle()
    bench.finish_deletions()
    bench.settle(["scheduler"])
    bench.run_all()
    assert running(bench)["web"].spec.containers[0].image == "img:2"


@pytest.mark.parametrize("remedy", ["suspend", "delete"])
def test_a_queue_that_stands_still_is_one_problem(bench, remedy):
    submit(bench, *map(job, "abcd"))
    bench.advance(STILL_S - 1)
    finish(bench, "a")
    bench.advance(STILL_S - 1)
    assert [cause.state for cause in causes(bench)] == ["Settling"]
    bench.advance(2)
    (cause,) = causes(bench)
    assert cause.state == "Unsettled"
    assert remedy in cause.remedy
    if remedy == "delete":
        bench.delete(Job, "b")
    else:
        bench.edit(Job, "b", lambda doc: doc["spec"].update(suspend=True))
    bench.run_all()
    assert [cause.state for cause in causes(bench)] == ["Settling"]


def test_a_long_job_with_a_deadline_is_no_problem(bench):
    submit(bench, job("a", activeDeadlineSeconds=86400), job("b"))
    bench.advance(2 * STILL_S)
    assert [cause.state for cause in causes(bench)] == ["Settling"]


def test_the_end_of_a_job_does_not_try_or_rewrite_the_whole_queue(bench, monkeypatch):
    submit(bench, *(job(f"j{n}") for n in range(60)))
    tried, decide = [], placement.decide
    monkeypatch.setattr(placement, "decide", lambda *args: tried.append(1) or decide(*args))
    bench.log.clear()
    before = bench.loops["scheduler"].statistics().reconciles
    finish(bench, "j0")
    causes(bench)
    assert set(running(bench)) == {"j1"}
    assert len(tried) < 15
    assert len(bench.log) < 15
    assert bench.loops["scheduler"].statistics().reconciles - before < 15


def test_the_time_in_which_its_host_was_off_does_not_count(bench):
    submit(bench, job("a"), job("b"))
    bench._status(running(bench)["a"], phase="Succeeded", ready=False)
    bench.move_to(bench.mono + 2 * STILL_S)
    assert causes(bench)[0].state == "Unsettled"
    bench.snapshot.presence = evolve(bench.snapshot.presence, changed=bench.now)
    assert causes(bench)[0].state == "Settling"


def test_why_gives_the_place_in_the_queue(bench):
    submit(bench, job("a"), job("b"), job("c"))
    for name, words in (("a", "1 pod active"), ("c", "1 pod waiting at place 2 in the queue")):
        found = bench.snapshot.get(Job, "default", name)
        assert words in "\n".join(registry.explain(found, bench.snapshot, bench.now))


def why(bench, name):
    found = bench.snapshot.get(Job, "default", name)
    return "\n".join(registry.explain(found, bench.snapshot, bench.now))


def fill_benches(bench, **used):
    """Give each host two cores and a running Job of that size, and queue a large Job."""
    bench.commit(node("n2", cpu="2"), node("n3", cpu="2"))
    for host, cpu in used.items():
        submit(bench, job(f"on{host}", cpu, nodeSelector={"kubernetes.io/hostname": host}))
    submit(bench, job("large", "1800m"))


def hosts_of(bench, prefix):
    return {p.spec.node_name for name, p in running(bench).items() if name.startswith(prefix)}


@pytest.mark.parametrize(
    ("used", "reserved"),
    [(("400m", "400m", "400m"), "n1"), (("900m", "600m", "300m"), "n3")],
)
def test_a_large_job_reserves_only_the_host_on_which_it_lacks_least(bench, used, reserved):
    fill_benches(bench, **dict(zip(("n1", "n2", "n3"), used, strict=True)))
    submit(bench, *(job(f"s{n}", "1") for n in range(3)))
    assert hosts_of(bench, "s") == {"n1", "n2", "n3"} - {reserved}
    assert f"Job default/large has reserved node {reserved}," in why(bench, "s2")
    assert f"it has reserved node {reserved}," in why(bench, "large")
    assert "reserved" not in why(bench, "s0")
    assert [cause.state for cause in causes(bench)] == ["Settling"]
    finish(bench, f"on{reserved}")
    assert hosts_of(bench, "large") == {reserved}


def test_a_stream_of_small_jobs_does_not_starve_a_large_one(bench):
    fill_benches(bench, n1="1", n2="1", n3="1")
    submit(bench, *(job(f"s{n}", "500m") for n in range(20)))
    for _ in range(8):
        finish(bench, min((n for n in running(bench) if n[0] == "s"), key=lambda n: int(n[1:])))
        assert hosts_of(bench, "s") == {"n2", "n3"}
    finish(bench, "onn1")
    assert hosts_of(bench, "large") == {"n1"}


def test_a_large_job_takes_any_host_that_is_free_first_and_gives_up_its_own(bench):
    fill_benches(bench, n1="600m", n2="300m", n3="2")
    submit(bench, job("held", "1", nodeSelector={"kubernetes.io/hostname": "n2"}))
    assert states(bench)["held"] == "Queued:2"
    finish(bench, "onn3")
    assert (hosts_of(bench, "large"), hosts_of(bench, "held")) == ({"n3"}, {"n2"})


def test_a_second_large_job_reserves_a_second_host(bench):
    fill_benches(bench, n1="400m", n2="400m", n3="400m")
    submit(bench, job("larger", "1900m"), job("s0", "1"), job("s1", "1"))
    assert hosts_of(bench, "s") == {"n3"}
    assert "Job default/larger has reserved node n2," in why(bench, "s1")


def test_a_host_that_is_unreachable_is_not_reserved(bench):
    fill_benches(bench, n1="900m", n2="300m", n3="600m")
    bench.snapshot.presence = evolve(bench.snapshot.presence, away={"n2": Away(bench.now)})
    (turn,) = Queue(bench.snapshot).turns.values()
    assert turn.reserves == {"n3"}


def test_why_does_not_name_what_is_in_another_namespace(bench):
    submit(bench, job("a", "1"))
    bench.apply(json.dumps(pod("secret", namespace="kube-system", container=TWO_CORES)))
    submit(bench, job("b", "1"))
    assert "another namespace's Pod has reserved node n1," in why(bench, "b")
    assert "secret" not in why(bench, "b")


def pod(name, *, on=(), labels=None, namespace="default", container=None, **spec):
    """A pod that asks for a core of one of the hosts `on`."""
    asks = {"name": "c", "image": "a", "resources": {"requests": {"cpu": "1"}}}
    spec["containers"] = [asks | (container or {})]
    if on:
        term = {"key": "kubernetes.io/hostname", "operator": "In", "values": on}
        required = {"nodeSelectorTerms": [{"matchExpressions": [term]}]}
        affinity = {"requiredDuringSchedulingIgnoredDuringExecution": required}
        spec["affinity"] = {"nodeAffinity": affinity}
    meta = {"name": name, "namespace": namespace, "labels": labels or {}}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}


def turns(bench, *pods):
    """Return the turns of pods that arrive in this order, before the scheduler has seen any."""
    for each in pods:
        bench.apply(json.dumps(each))
        bench.move_to(bench.mono + 1)
    found = list(Queue(bench.snapshot).turns.values())
    assert [turn.pod.key.name for turn in found] == [each["metadata"]["name"] for each in pods]
    return found


@pytest.mark.parametrize(
    ("earlier", "hosts", "is_behind"),
    [
        ([["n2"]], ["n2"], True),
        ([["n2"]], ["n3"], False),
        ([["n2"]], ["n2", "n3"], False),
        ([["n2", "n3"]], ["n2"], True),
        ([["n2"], ["n3"]], ["n2", "n3"], True),
        ([["n2"]], ["gone"], False),
    ],
)
def test_a_pod_is_behind_only_if_earlier_ones_wait_for_all_its_hosts(
    bench, earlier, hosts, is_behind
):
    bench.commit(node("n2"), node("n3"))
    ahead = [pod(f"a{number}", on=each) for number, each in enumerate(earlier)]
    first, *_, last = turns(bench, *ahead, pod("last", on=hosts))
    assert (first.is_behind, last.is_behind) == (False, is_behind)
    assert last.hosts == set(hosts) - {"gone"}


@pytest.mark.parametrize(
    ("other", "is_alike"),
    [
        ({"container": {"args": ["other"], "env": [{"name": "A", "value": "b"}]}}, True),
        ({"hostname": "other", "labels": dict.fromkeys(NAME_LABELS, "other")}, True),
        ({"container": {"resources": {"requests": {"cpu": "2"}}}}, False),
        ({"container": {"image": "other"}}, False),
        ({"container": {"ports": [{"containerPort": 80, "hostPort": 8080}]}}, False),
        ({"container": {"securityContext": {"privileged": True}}}, False),
        ({"namespace": "kube-system"}, False),
        ({"labels": {"app": "other"}}, False),
        ({"nodeSelector": {"disk": "ssd"}}, False),
    ],
)
def test_only_pods_that_ask_the_same_of_a_host_are_placed_as_one(bench, other, is_alike):
    first, second = turns(bench, pod("a"), pod("b", **other))
    assert (first.waiting.shape == second.waiting.shape) == is_alike


def test_a_pod_whose_own_claim_is_missing_does_not_decide_for_the_next(bench):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    volumes = [{"name": "work", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}]
    bench.apply(json.dumps(pod("b", volumes=volumes)))
    bench.settle(set(bench.loops) - {"scheduler"})
    bench.apply(json.dumps(pod("a", volumes=volumes)))
    found = Queue(bench.snapshot).turns
    assert {key.name: turn.hosts for key, turn in found.items()} == {"a": set(), "b": {"n1"}}


def test_a_sweep_starts_in_the_order_of_its_indexes_and_says_that_it_runs(bench):
    sweep = job("fit", "500m")
    sweep["spec"] |= {"completionMode": "Indexed", "completions": 12, "parallelism": 12}
    submit(bench, sweep)
    started = (pod for pod in bench.live() if pod.spec.node_name)
    assert sorted(pod.key.name.split("-")[1] for pod in started) == ["0", "1", "2", "3"]
    (cause,) = causes(bench)
    assert "the Job runs 4 pods, and its next one waits its turn" in cause.reason
    fit = bench.snapshot.get(Job, "default", "fit")
    assert "/fit-4-" in registry.settled(fit, bench.snapshot, bench.now).reason
    assert "waiting for Pod fit-4-" in "".join(registry.explain(fit, bench.snapshot, bench.now))

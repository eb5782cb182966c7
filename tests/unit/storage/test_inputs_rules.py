"""Which host keeps a namespace's inputs, what its quota leaves, and when they leave."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.kinds.job import Job
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.errors import NotFound, PeerUnavailable
from edgek.storage.inputs import retention, rules
from edgek.storage.inputs.retention import NEWEST_S, UNCLAIMED_S, Fate, Tree, Uses, decide
from tests.support.objects import jobkit
from tests.support.storage.input_hosts import World, with_inputs

OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")
KEEP, SPARE, REMOVE = Fate


def fates(now, *, is_uploaded=True, has_namespace=True, **uses):
    trees = [
        Tree(digest=d, arrived_at=at, is_uploaded=is_uploaded) for d, at in ((OLD, 0), (NEW, 1))
    ]
    decided = decide(trees, Uses(**uses), now, has_namespace=has_namespace)
    return decided[OLD].fate, decided[NEW].fate


def test_an_upload_waits_an_hour_for_its_job_and_the_newest_a_week():
    assert fates(UNCLAIMED_S - 1) == (KEEP, KEEP)
    assert fates(UNCLAIMED_S + 1) == fates(NEWEST_S) == (REMOVE, KEEP)
    assert fates(NEWEST_S + 1) == (REMOVE, REMOVE)


def test_an_upload_waits_for_a_host_that_may_have_left_with_its_job():
    assert fates(NEWEST_S - 1, host_left_at=5) == (KEEP, KEEP)
    assert fates(NEWEST_S - 1, host_left_at=-5) == (REMOVE, KEEP)
    assert fates(NEWEST_S + 1, host_left_at=5) == (REMOVE, REMOVE)


def test_only_a_fetched_tree_that_nothing_waits_for_gives_way():
    assert fates(1e9, named={OLD, NEW}) == (KEEP, KEEP)
    assert fates(1e9, is_uploaded=False, named={OLD, NEW}, awaited={NEW}) == (SPARE, KEEP)
    assert fates(2, is_uploaded=False) == (REMOVE, SPARE)


def test_all_go_with_their_namespace_once_no_container_has_them():
    assert fates(2, has_namespace=False, named={OLD}, mounted={NEW}) == (REMOVE, KEEP)


TIMES = st.floats(0, 2 * NEWEST_S)
SOME = st.frozensets(st.sampled_from("abcd"))
TREES = st.lists(
    st.builds(Tree, digest=st.sampled_from("abcd"), arrived_at=TIMES, is_uploaded=st.booleans()),
    unique_by=lambda tree: tree.digest,
)


@given(TREES, st.builds(Uses, mounted=SOME, awaited=SOME, named=SOME), TIMES, TIMES)
def test_nothing_named_is_lost_and_no_decision_changes_before_it_says(trees, uses, now, wait_s):
    decided, later = decide(trees, uses, now), decide(trees, uses, now + wait_s)

    for tree in trees:
        decision = decided[tree.digest]
        needed = uses.mounted | uses.awaited | (uses.named if tree.is_uploaded else set())
        assert decision.fate is KEEP or tree.digest not in needed
        assert decision.until > now
        assert later[tree.digest] == decision or now + wait_s >= decision.until


def test_jobs_and_the_templates_of_cronjobs_name_trees_in_their_own_namespace():
    world = World()
    cron = jobkit.cron_doc()
    with_inputs(cron["spec"]["jobTemplate"], OLD)
    world.put(cron, with_inputs(jobkit.job_doc(), NEW))

    def uses(namespace="default"):
        return retention.uses_of(namespace, world.snapshot, "server", ())

    assert uses() == Uses(awaited={NEW}, named={OLD, NEW})
    assert uses("other") == Uses()
    failed = {"conditions": [{"type": "Failed", "status": "True"}]}
    world.put(with_inputs(jobkit.job_doc(), NEW) | {"status": failed})
    assert uses() == Uses(named={OLD, NEW})
    world.remove(Job.KIND, "default", "work")
    assert uses() == Uses(named={OLD})


def test_the_largest_reachable_full_time_host_takes_an_upload():
    world = World()
    world.host("bench", memory="64Gi", part_time=True)
    world.host("gateway", memory="1Gi")
    world.host("server", memory="16Gi")
    world.host("older", memory="99Gi", level=7)
    world.host("witness", memory="99Gi", witness=True)

    assert rules.holders("ana", world.snapshot, "bench") == ["server", "gateway", "bench"]
    assert rules.keeper("ana", world.snapshot, "bench") == "server"
    world.cache.present(NodeLiveness(away={"server": Away(0)}))
    assert rules.keeper("ana", world.snapshot, "bench") == "gateway"
    world.cache.present(NodeLiveness(away={"server": Away(0), "gateway": Away(0)}))
    with pytest.raises(PeerUnavailable, match=r"\(gateway, server\)"):
        rules.keeper("ana", world.snapshot, "bench")


def test_a_new_namespace_with_an_old_name_has_another_directory():
    world = World()
    with pytest.raises(NotFound):
        rules.owner("ana", world.snapshot)
    world.namespace("ana", "u1")
    first = rules.owner("ana", world.snapshot)
    world.namespace("ana", "u2")

    assert rules.owner("ana", world.snapshot) != first


def test_the_tightest_quota_leaves_what_the_claims_do_not_request():
    world = World()
    assert rules.allowance("default", world.snapshot) is None
    world.quota("wide", "10Gi")
    world.quota("tight", "3Gi")
    spec = {"resources": {"requests": {"storage": "1Gi"}}}
    meta = {"name": "results", "namespace": "default"}
    world.put({"kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec})

    assert rules.allowance("default", world.snapshot) == (2 << 30, "tight")

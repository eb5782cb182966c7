"""What a new host is handed from a removed one."""

from edgek.api.kinds.deployment import Deployment
from edgek.projects.recovery import replacement
from tests.support.benches.switching import commit, current, places, running, switch_to
from tests.support.objects.storagekit import manifest, pod_spec


def test_only_the_named_volumes_are_handed_over_and_their_pods_follow():
    bench = running()
    (left,) = replacement.inventory("n2", bench.snapshot)["volumes"]
    assert (left["claim"], left["isBound"]) == ("data", True)
    assert not list(replacement.hand_over_data("n2", "n3", [], [], bench.snapshot))
    bench.commit(*replacement.hand_over_data("n2", "n3", [left["name"]], [], bench.snapshot))
    assert (current(bench).key.name, current(bench).node()) == (left["name"], "n3")
    assert replacement.inventory("n2", bench.snapshot)["volumes"] == []


def test_a_volume_that_its_claim_has_left_meanwhile_stays():
    bench = running()
    name = current(bench).key.name
    switch_to(bench, "n1", keep=True)
    assert not list(replacement.hand_over_data("n2", "n3", [name], [], bench.snapshot))
    assert places(bench) == ["n1"]


def test_only_the_volumes_that_claims_have_left_are_forgotten():
    bench = running()
    name = current(bench).key.name
    assert not list(replacement.forget_left_volumes("n2", bench.snapshot))
    switch_to(bench, "n1", keep=True)
    assert [w.key.name for w in replacement.forget_left_volumes("n2", bench.snapshot)] == [name]


def test_pins_by_name_are_listed_and_renamed():
    bench = running()
    term = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1", "n2"]}
    required = {"nodeSelectorTerms": [{"matchExpressions": [term]}]}
    spec = pod_spec() | {
        "nodeSelector": {"kubernetes.io/hostname": "n2", "room": "n2"},
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
    }
    labels = {"app": "pinned"}
    template = {"metadata": {"labels": labels}, "spec": spec}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    bench.apply(manifest("Deployment", "pinned", "apps/v1", spec=spec))
    assert replacement.inventory("n2", bench.snapshot)["pins"] == ["deployment/pinned in default"]
    commit(bench, list(replacement.hand_over_pins("n2", "n3", bench.snapshot)))
    moved = bench.snapshot.get(Deployment, "default", "pinned").template().spec
    assert moved.node_selector == {"kubernetes.io/hostname": "n3", "room": "n2"}
    assert "('n1', 'n3')" in repr(moved.affinity)
    assert replacement.inventory("n2", bench.snapshot)["pins"] == []

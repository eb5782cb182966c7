"""A gate's writes can share a commit with a controller's own."""

from edgek.api.stored.home import HOME
from edgek.controllers.partition.home import Gate
from edgek.controllers.runtime.types import Result
from edgek.controllers.runtime.writes import edit, with_annotations
from tests.support.benches.controllerkit import Bench
from tests.support.objects.storagekit import claim, claim_yaml


def test_a_takeover_commits_together_with_another_write_to_the_object():
    bench = Bench()
    bench.apply(claim_yaml())
    old = claim(bench)
    takeover = Result(edit(old, with_annotations(old, {HOME: "n2"}), expected=True))
    other = Result(edit(old, with_annotations(old, {"note": "x"})))
    bench.store.commit_now(Gate(False, takeover).plus(other).writes)
    assert bench.store.get(old.key)["metadata"]["annotations"] == {HOME: "n2", "note": "x"}

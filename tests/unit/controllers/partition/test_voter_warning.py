"""What a fenced pod says while one voter alone grants its lease."""

from datetime import UTC, datetime

import attrs
import pytest

from edgek.api.cluster import Member, MemberSpec
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.nodes import voter_warning
from edgek.controllers.nodes.voter_warning import STAYED_S, advice
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import member, node
from tests.unit.controllers.partition.fenced_cluster import DB, POLICY, Votes


def members(*names, witness=()):
    return [
        Member(metadata=ObjectMeta(name=n), spec=MemberSpec(witness=n in witness or None))
        for n in names
    ]


def test_three_are_named_the_present_voter_and_witnesses_among_them():
    message = advice(members("a", "b", "c", "d", "w", witness=("w",)), ["d"])
    assert message.startswith("d is the only voter")
    assert message.endswith("Run: edgek voters set a d w")


def test_without_three_members_it_says_what_is_missing():
    assert "Add one more host (`edgek agent --witness" in advice(members("a", "b"), ["a"])
    assert "Add 2 more hosts" in advice(members("a"), ["a"])


def test_whoever_leaves_is_not_advised():
    a, b, c = members("a", "b", "c")
    at = datetime(2027, 1, 1, tzinfo=UTC)
    going = attrs.evolve(c, metadata=attrs.evolve(c.metadata, deletion_timestamp=at))
    assert "Add one more host" in advice([a, b, going], ["a"])


@pytest.mark.parametrize("voters", [[], ["a", "b"], ["a", "b", "c"]])
def test_a_list_that_was_set_needs_no_advice(voters):
    assert advice(members("a", "b", "c"), voters) == ""


class Known(Votes):
    def __init__(self):
        super().__init__()
        self.names = ("n1",)
        self.first = False
        self.widened = []
        self.asked = 0

    def voters_known(self):
        return self.names

    def outlook(self):
        self.asked += 1
        return

    def is_first_list(self):
        return self.first

    def widen(self, names):
        self.widened.append(names)


@pytest.fixture
def bench():
    made = Bench()
    made.votes = Known()
    made.controllers = (*made.controllers, voter_warning.make(made.votes))
    made.boot()
    made.commit(member("n1"), *(w for n in ("n2", "n3") for w in (member(n), node(n))))
    made.run_all()
    return made


def said(bench):
    return [message for reason, message in bench.events() if reason == "OneVoter"]


def test_a_fenced_pod_is_told_once_however_often_it_changes(bench):
    bench.apply(POLICY, DB)
    bench.run_all()
    assert said(bench) == [advice(bench.snapshot.list(Member), ["n1"])]
    assert "edgek voters set n1 n2 n3" in said(bench)[0]
    pod = bench.snapshot.get(Pod, "default", "db")
    bench.fail_pod(pod)
    bench.run_all()
    (event,) = [d for d in bench.store.list("Event").docs if d["reason"] == "OneVoter"]
    assert event.get("count", 1) == 1


def test_nothing_is_said_of_other_pods_or_with_voters_set(bench):
    bench.apply(DB)
    bench.run_all()
    assert said(bench) == []
    bench.votes.names = ("n1", "n2", "n3")
    bench.apply(POLICY)
    bench.run_all()
    assert said(bench) == []


def test_a_list_that_is_not_known_yet_is_asked_for(bench):
    bench.votes.names = ()
    bench.apply(POLICY, DB)
    bench.run_all()
    assert said(bench) == []
    assert bench.votes.asked


def test_the_first_list_is_widened_once_there_are_three_who_stay(bench):
    bench.votes.first = True
    bench.apply(POLICY, DB)
    bench.run_all()
    assert bench.votes.widened == [], "they have only just joined"
    bench.advance(STAYED_S)
    assert bench.votes.widened == [["n1", "n2", "n3"]]
    assert said(bench) == []
    message = "n1, n2, n3 become the voters; change them with `edgek voters set`"
    assert ("VotersChosen", message) in bench.events()
    bench.advance(3600)
    assert len(bench.votes.widened) == 1


def test_whoever_is_away_is_not_chosen_and_who_comes_later_is(bench):
    bench.votes.first = True
    bench.cache.present(NodeLiveness(away={"n3": Away(bench.now)}))
    bench.apply(POLICY, DB)
    bench.advance(STAYED_S)
    assert bench.votes.widened == []
    assert said(bench)
    bench.commit(member("n4"))
    bench.advance(STAYED_S)
    assert bench.votes.widened == [["n1", "n2", "n4"]]


def test_the_full_time_hosts_are_a_majority_of_the_advised_voters():
    five = members(*"abcde")
    assert advice(five, ["a"], {"a", "b"}).endswith("voters set c d e")
    assert advice(five, ["a"], {"b", "c", "d"}).endswith("voters set a b e")
    assert "Add one more full-time host" in advice(five, ["a"], set("bcde"))

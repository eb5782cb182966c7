"""The decision of several nodes under virtual time, with crashes, partitions and lost messages."""

import itertools
import json
import math
import random
import subprocess
import sys
from functools import cache
from types import ModuleType, SimpleNamespace

import pytest
from attrs import evolve

from edgek.api.duration import Duration
from edgek.api.kinds.notifier import NotifierSpec
from edgek.api.meta import ObjectKey
from edgek.api.records import PREFIX
from edgek.status.notifications import record as records
from edgek.status.notifications.decision import (
    CALM_S,
    GAP_S,
    HANDOVER_S,
    RELEARN_S,
    Decider,
    Moment,
)
from edgek.status.notifications.messages import text_of
from edgek.status.notifications.record import NotifierRecord
from tests.simulation.seeds import seeds
from tests.support import release
from tests.support.services.webhook import cause

BAD = (cause("web", "it cannot be scheduled"),)
FLAPPING = (cause("web", "readiness flaps", recurring=True),)
HOST = cause("attic", "it is unreachable", kind="Node", namespace="")
EXPIRING = cause("site", "its certificate expires", state="Warning")
MIXED = pytest.mark.skipif(not release.is_available(), reason="needs the release's commit")


@cache
def released():
    """The modules `record` and `decision` of the last release."""
    modules = []
    for name in ("record", "decision"):
        path = f"{release.LAST}:edgek/status/notifications/{name}.py"
        source = subprocess.check_output(["git", "-C", release.ROOT, "show", path], text=True)
        module = sys.modules[f"released_{name}"] = ModuleType(f"released_{name}")
        source = source.replace("edgek.status.notifications.record", "released_record")
        exec(source, vars(module))
        modules.append(module)
    return modules


class NotifyingNodes:
    """Nodes with one copy of the annotations each. The first live node of a side is its owner.

    The nodes in `older` run the last release. The receiver drops duplicates, as advised.
    """

    def __init__(self, seed=0, older="", **spec):
        self.now, self.rng, self.spec = 0.0, random.Random(seed), NotifierSpec(**spec)
        self.nodes, self.older = {}, older
        for name in "abc":
            self.boot(name)
        self.stores = {name: {} for name in "abc"}  # writer -> the write's number, the annotation
        self.sides = ["abc"]
        self.reasons = dict.fromkeys("abc", ())
        self.outcome = lambda: "ok"  # or "refused", "unanswered" (it arrives), "crash" (it too)
        self.numbers, self.messages, self.times = [], [], []
        self.believed = set()  # the causes that the receiver takes to be open
        self.received, self.attempts, self.writes, self.full = [], 0, 0, False

    def verdict(self, reasons, names="abc"):
        self.reasons.update(dict.fromkeys(names, reasons))

    def boot(self, name):
        decider = released()[1].Decider if name in self.older else Decider
        self.nodes[name] = decider(name, "uid", self.now)

    def run(self, seconds, step_s=1):
        for _ in range(0, int(seconds), step_s):
            self.now += step_s
            for side in self.sides:
                live = [name for name in side if name in self.nodes]
                for here, there in itertools.permutations(live, 2):
                    for writer, write in self.stores[there].items():
                        self.stores[here][writer] = max(write, self.stores[here].get(writer, ()))
                for name in live:
                    self._step(name, owner=name == live[0])

    def stored(self, name):
        texts = tuple(text for _, text in self.stores[name].values())
        return _read(texts, name in self.older)

    def _step(self, name, owner):
        node, causes = self.nodes[name], self.reasons[name]
        node.see(self.spec, self.stored(name), causes, Moment(self.now, self.now), owner)
        if owner and node.due() <= self.now:
            message = node.begin()
            self._save(name)
            self.attempts += 1
            outcome = self.outcome()
            if outcome != "refused":
                self.numbers.append(node.record.number)
                self.received.append(message.state[0])
                self._receive(message, causes)
            if outcome == "crash":
                del self.nodes[name]
                return
            if outcome != "ok":
                node.failed(outcome, self.now, self.rng)
            else:
                node.delivered(self.now)
        self._save(name)

    def _receive(self, message, causes):
        listed = {c.id for c in message.causes}
        assert set(message.causes) <= set(causes), "a message must be true"
        assert message.new <= listed
        assert not message.resolved.keys() & {c.id for c in causes}
        if any(c.state == "Unsettled" for c in message.causes):
            assert message.state == "Unsettled"
        if all((m.id, m.state) != (message.id, message.state) for m in self.messages):
            self.believed = (self.believed | listed) - message.resolved.keys()
        self.messages.append(message)
        self.times.append(self.now)

    def _save(self, name):
        record = self.nodes[name].record
        if not self.full and not self.stored(name).includes(record):
            self.writes += 1
            text = (released()[0] if name in self.older else records).encode(record)
            self.stores[name][name] = (self.writes, text)

    @property
    def said(self):
        return "".join(self.received)


@cache
def _read(texts, older):
    annotations = {f"{PREFIX}{n}": text for n, text in enumerate(texts)}
    notifier = SimpleNamespace(metadata=SimpleNamespace(annotations=annotations))
    return (released()[0] if older else records).read(notifier)


def unsettled(reasons=BAD):
    world = NotifyingNodes()
    world.verdict(reasons)
    world.run(2)
    assert world.said == "U"
    return world


def test_a_settled_cluster_sends_and_writes_nothing():
    world = NotifyingNodes()
    world.run(100)
    assert (world.attempts, world.writes) == (0, 0)
    assert all(node.due() == math.inf for node in world.nodes.values())


def test_one_message_each_way_for_three_nodes():
    world = unsettled()
    world.run(1000)
    world.verdict(())
    world.run(1000)
    assert (world.said, world.writes) == ("UR", 4)


@pytest.mark.parametrize("returns", [False, True])
def test_the_senders_death_or_restart_repeats_nothing(returns):
    world = unsettled()
    del world.nodes["a"]
    world.run(100)
    if returns:
        world.boot("a")
    world.run(100)
    world.verdict(())
    world.run(CALM_S[0] + 1)
    assert world.said == "UR"


@pytest.mark.parametrize("first", [FLAPPING, BAD])
def test_a_restarted_agent_does_not_take_its_lost_history_for_calm(first):
    world = unsettled(first)
    world.verdict(FLAPPING)
    world.run(2)
    world.boot("a")
    world.verdict((), "a")
    world.run(RELEARN_S - 10)
    assert world.said == "U"
    world.run(20)
    assert world.said == "UR"


def test_a_message_on_its_way_is_not_repeated_by_a_new_owner_at_once():
    world = NotifyingNodes()
    world.outcome = lambda: "crash"
    world.verdict(BAD)
    world.run(1)
    world.stores["b"] = dict(world.stores["a"])
    world.outcome = lambda: "ok"
    world.run(HANDOVER_S - 1)
    assert world.said == "U"
    world.run(5)
    assert world.said == "UU", "nobody knows that the first one arrived"


@pytest.mark.parametrize("half_s", [2, 10, 60, 300, 800])
def test_an_alternating_cluster_sends_few_messages_and_the_last_is_true(half_s):
    world = NotifyingNodes()
    for _ in range(3600 // half_s):
        for reasons in (BAD, ()):
            world.verdict(reasons)
            world.run(half_s, 2)
    assert len(world.said) <= 5
    world.run(CALM_S[-1] + 2, 2)
    assert world.said == "UR" * (len(world.said) // 2) != ""


def test_the_wait_is_short_again_after_a_calm_hour():
    world = NotifyingNodes()
    for calm_s in (40, 200, 5000, 40):
        world.verdict(BAD)
        world.run(2)
        world.verdict(())
        world.run(calm_s, 2)
    assert world.said == "UR" * 4


def test_a_dead_receiver_costs_few_attempts_and_no_further_writes():
    world = NotifyingNodes()
    world.outcome = lambda: "refused"
    world.verdict(BAD)
    world.run(3600, 2)
    assert 15 <= world.attempts <= 25
    assert world.writes == 2
    world.verdict(())
    world.outcome = lambda: "ok"
    world.run(400)
    assert world.said == "R"
    assert "it cannot be scheduled" in str(*world.messages[0].resolved.values())


def test_a_pause_that_the_receiver_asks_for_is_obeyed_within_bounds():
    node = Decider("a", "uid", 0.0)
    node.see(NotifierSpec(), NotifierRecord(), BAD, Moment(0.0, 0.0), True)
    node.begin()
    for asked_s, due in ((90, 90), (10**9, 3600)):
        node.failed("429", 0.0, random.Random(0), asked_s)
        assert node.due() == due


def test_a_full_disk_holds_no_message_back_and_repeats_none():
    world = NotifyingNodes()
    world.full = True
    world.verdict(BAD)
    world.run(100)
    world.full = False
    world.run(2)
    del world.nodes["a"]
    world.run(100)
    assert world.said == "U"


def test_each_side_of_a_partition_reports_and_one_message_ends_it():
    world = NotifyingNodes()
    world.sides = ["a", "bc"]
    world.verdict(BAD)
    world.run(100)
    world.sides = ["abc"]
    world.verdict(())
    world.run(100)
    assert world.said == "UUR"


def test_sides_that_said_different_things_say_the_truth_once_more():
    world = NotifyingNodes()
    world.sides = ["a", "bc"]
    world.verdict(BAD)
    world.run(10)
    world.verdict((), "a")
    world.run(GAP_S)
    world.sides = ["abc"]
    world.verdict(BAD)
    world.run(100)
    assert (world.said, world.numbers) == ("UURU", [1, 1, 2, 3])
    assert world.messages[-1].new == {BAD[0].id}


def test_notifiers_and_what_is_only_settling_are_not_sent():
    world = NotifyingNodes()
    world.verdict((cause("phone", kind="Notifier"), cause("web", state="Settling")))
    world.run(30)
    assert (world.attempts, world.writes) == (0, 0)


@pytest.mark.parametrize("pause_s", [1, 7, 45])
def test_each_of_ten_causes_arrives_once_within_a_minute_and_they_are_grouped(pause_s):
    world, appeared = NotifyingNodes(), {}
    for n in range(10):
        appeared[cause(f"app{n}")] = world.now
        world.verdict(tuple(appeared))
        world.run(pause_s)
    world.run(60)
    for each, at in appeared.items():
        (sent,) = (t for t, m in zip(world.times, world.messages, strict=True) if each.id in m.new)
        assert sent - at < 60
    assert all(b - a >= GAP_S for a, b in itertools.pairwise(world.times))


def test_a_lasting_cause_hides_neither_a_dead_host_nor_its_return():
    world = unsettled()
    del world.nodes["a"]
    world.verdict((*BAD, HOST))
    world.run(30)
    world.verdict(BAD)
    world.run(30)
    news = [(m.state, set(m.new), set(m.resolved)) for m in world.messages[1:]]
    assert news == [("Unsettled", {HOST.id}, set()), ("Unsettled", set(), {HOST.id})]


def test_a_cause_that_comes_and_goes_between_two_messages_is_told():
    world = unsettled()
    world.verdict((*BAD, HOST))
    world.run(3)
    world.verdict(BAD)
    world.run(100)
    assert [list(m.resolved) for m in world.messages] == [[], [HOST.id]]


def test_a_cause_is_not_lost_with_a_sender_that_dies_before_it_sends():
    world = unsettled()
    world.outcome = lambda: "refused"
    world.verdict((*BAD, HOST))
    world.run(GAP_S + 2)
    del world.nodes["a"]
    world.outcome = lambda: "ok"
    world.verdict(BAD)
    world.run(100)
    assert [str(told) for told in world.messages[-1].resolved.values()] == [
        "Node attic: it is unreachable"
    ]


def test_a_new_cause_does_not_wait_for_a_long_pause_between_retries():
    world = NotifyingNodes()
    world.outcome = lambda: "refused"
    world.verdict(BAD)
    world.run(600, 5)
    world.outcome = lambda: "ok"
    world.verdict((*BAD, HOST))
    world.run(GAP_S)
    assert world.believed == {BAD[0].id, HOST.id}


def test_a_warning_is_sent_and_does_not_hold_back_the_all_clear():
    world = NotifyingNodes()
    for causes in ((EXPIRING,), (*BAD, EXPIRING), (EXPIRING,), ()):
        world.verdict(causes)
        world.run(30)
    assert (world.said, world.believed) == ("WURR", set())


def test_a_warning_gives_no_all_clear_for_a_cause_that_is_briefly_away():
    world = unsettled()
    world.run(30)
    for causes in ((EXPIRING,), (*BAD, EXPIRING)):
        world.verdict(causes)
        world.run(2)
    world.run(100)
    assert (world.said, world.messages[1].new) == ("UU", {EXPIRING.id})


@pytest.mark.parametrize(("every", "count"), [(None, 2), ("6h", 8), ("0s", 0)])
def test_reminders_come_at_their_interval_and_write_nothing(every, count):
    world = NotifyingNodes(remind_every=every and Duration.parse(every))
    world.verdict(BAD)
    world.run(49 * 3600, 900)
    assert [m.is_reminder for m in world.messages] == [False] + [True] * count
    assert len({m.id for m in world.messages}) == 1 + count
    assert world.writes == 2


def test_a_reminder_outlives_its_sender_and_a_failure():
    world = NotifyingNodes(remind_every=Duration.parse("1h"))
    world.verdict(BAD)
    world.run(3000, 100)
    world.outcome = lambda: "refused"
    world.run(1000, 100)
    del world.nodes["a"]
    world.outcome = lambda: "ok"
    world.run(1000, 100)
    assert [m.is_reminder for m in world.messages] == [False, True]
    assert world.stored("c").error == ""


def test_namespaces_select_their_own_causes_and_those_that_affect_them():
    world, own = NotifyingNodes(namespaces=("shop",)), cause("cart", namespace="shop")
    world.verdict((*BAD, HOST))
    world.run(30)
    assert world.said == ""
    world.verdict((*BAD, own, evolve(HOST, affects=(ObjectKey("Deployment", "shop", "db"),))))
    world.run(30)
    world.verdict((*BAD, own, HOST))
    world.run(100)
    assert (world.said, world.believed) == ("U", {own.id, HOST.id})


def test_a_thousand_causes_fit_the_record_and_hide_no_other():
    many = tuple(cause(f"app{n}", "x" * 999) for n in range(1000))
    world = unsettled(many)
    assert len(world.stores["a"]["a"][1]) < 32 << 10
    world.verdict((*many, HOST))
    world.run(40, 20)
    assert world.messages[-1].new == {HOST.id}
    world.verdict(())
    world.run(60, 20)
    assert (world.said, world.believed) == ("UUR", set())


@MIXED
def test_an_older_member_takes_over_without_repeating_and_ends_it():
    world = NotifyingNodes(older="bc")
    world.verdict((*BAD, EXPIRING))
    world.run(2)
    del world.nodes["a"]
    world.run(100)
    assert (world.said, world.writes) == ("U", 2)
    assert world.stored("b").open.keys() == {BAD[0].id, EXPIRING.id}
    world.verdict(())
    world.run(30)
    world.boot("a")
    world.run(30)
    assert world.said == "UR"


@MIXED
@pytest.mark.parametrize(("causes", "said"), [((*BAD, HOST), "UU"), ((), "UR")])
def test_an_upgraded_owner_goes_on_from_what_the_release_said(causes, said):
    world = NotifyingNodes(older="abc")
    world.verdict(BAD)
    world.run(2)
    world.older = "bc"
    world.boot("a")
    world.verdict(causes)
    world.run(100)
    assert (world.said, world.writes) == (said, 4)
    assert world.believed == {c.id for c in causes}
    ended = [str(told) for told in world.messages[-1].resolved.values()]
    assert ended == ([] if causes else [f"{BAD[0].key}: the problem that was reported earlier"])


@pytest.mark.parametrize(("causes", "said"), [(BAD, "U"), ((), "")])
def test_after_a_record_without_causes_the_open_ones_are_sent_under_a_new_number(causes, said):
    stored = {"number": 7, "unsettled": True, "cause": "Deployment default/web: it is down"}
    stored |= {"recurring": False, "relapses": 0, "delivered": True, "error": "", "at": 0.0}
    world = NotifyingNodes()
    world.stores["b"]["b"] = (0, json.dumps(stored | {"node": "b", "version": {"b": 3}}))
    world.verdict(causes)
    world.run(100)
    assert world.said == said
    assert world.numbers == ([8] if causes else [])


@pytest.mark.parametrize(
    "older", ["", pytest.param("a", marks=MIXED), pytest.param("b", marks=MIXED)]
)
@pytest.mark.parametrize("seed", seeds(60))
def test_after_any_storm_the_receiver_knows_the_truth_and_all_is_quiet(seed, older):
    world = NotifyingNodes(seed, older)
    rng = world.rng
    world.outcome = lambda: rng.choice(["ok", "ok", "ok", "refused", "unanswered", "crash"])

    def some(*causes):
        return tuple(rng.sample(causes, rng.randrange(len(causes))))

    for _ in range(30):
        name = rng.choice("abc")
        match rng.randrange(5):
            case 0:
                world.sides = rng.choice([["abc"], ["a", "bc"], ["ac", "b"], ["a", "b", "c"]])
            case 1:
                world.nodes.pop(name, None)
            case 2:
                world.boot(name)
            case _:
                causes = some(*rng.choice([BAD, FLAPPING]), HOST, EXPIRING)
                world.verdict(causes, rng.choice(world.sides))
        world.run(rng.choice([5, 20, 200]), 5)
    truth = some(*BAD, HOST, EXPIRING)
    world.sides, world.outcome = ["abc"], lambda: "ok"
    world.verdict(truth)
    for name in sorted(set("abc") - set(world.nodes)):
        world.boot(name)
    world.run(1500, 20)
    assert ("R" + world.said).endswith("U") == any(c.state == "Unsettled" for c in truth)
    assert world.believed == {c.id for c in truth}
    before = (world.attempts, world.writes)
    world.run(2000, 100)
    assert (world.attempts, world.writes) == before


@pytest.mark.parametrize(("outcome", "said"), [(BAD, "U"), ((), "UR")])
@pytest.mark.parametrize("starting", ["web", "what web waits for"])
def test_a_cause_is_not_resolved_while_its_pods_are_replaced(outcome, said, starting):
    world = unsettled()
    affects = () if starting == "web" else (BAD[0].key,)
    world.verdict((cause(starting, "its new pod is starting", state="Settling", affects=affects),))
    world.run(300)
    assert world.said == "U"
    assert world.nodes["a"].awaits_a_change()
    world.verdict(outcome)
    world.run(30)
    assert world.said == said
    assert not world.nodes["a"].awaits_a_change()


@pytest.mark.parametrize(("others", "said"), [((), "Updated"), (BAD, "Unsettled")])
def test_an_update_is_told_once_and_is_never_resolved(others, said):
    world = NotifyingNodes()
    world.verdict(others)
    world.run(60)
    before, done = len(world.messages), cause("images", "web (1 to 2)", state="Updated")
    world._receive = lambda message, _: world.messages.append(message)
    world.verdict((*others, done))
    world.run(60)
    del world.nodes["a"]
    world.run(60)
    world.verdict(others)
    world.run(600, step_s=10)
    (message,) = world.messages[before:]
    assert (message.state, message.is_reminder) == (said, False)
    assert text_of(message).startswith("Updated:\n- project default: web (1 to 2)\n")

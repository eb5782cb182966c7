"""The store against a dumb model: random commits, crashes, reopenings, and watches from anywhere.

After every step: reads show what the model holds, a live watch folded up is the same, and a watch
from any remembered revision, folded onto what was there then, leads to the present.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import (
    Apply,
    Create,
    Delete,
    Document,
    Event,
    EventType,
    PutEvent,
    PutStatus,
    Replace,
    Scale,
)
from edgek.cluster.store.core import StoreLimits
from edgek.cluster.store.watch import Watch
from edgek.errors import AlreadyExists, Compacted, Conflict, NotFound
from tests.conftest import examples
from tests.fakes.store import MemoryStore

LIMITS = StoreLimits(events_kept_max=3, log_revisions_kept=40)
names = st.sampled_from("abc")
replicas = st.integers(0, 3)
labels = st.dictionaries(st.sampled_from("xyz"), st.sampled_from("12"), max_size=3)


def deployment(name: str) -> ObjectKey:
    return ObjectKey("Deployment", "default", name)


def event_key(name: str) -> ObjectKey:
    return ObjectKey("Event", "default", name)


State = dict[ObjectKey, Document]


def fold(state: State, events: list[Event]) -> State:
    out = dict(state)
    for e in events:
        if e.type is EventType.DELETED:
            assert e.key in out, f"DELETED {e.key}, which was not there"
            del out[e.key]
        elif e.type is EventType.ADDED:
            assert e.key not in out, f"ADDED {e.key} twice"
            out[e.key] = e.doc
        else:
            assert e.key in out, f"MODIFIED {e.key}, which was not there"
            out[e.key] = e.doc
    return out


class StoreMachine(RuleBasedStateMachine):
    @initialize()
    def start(self) -> None:
        self.now = 1_790_000_000.0
        self.store = MemoryStore(limits=LIMITS, clock=lambda: self.now)
        self.model: dict[str, dict[str, Any]] = {}
        self.carried: dict[str, Any] = {}  # status by name, as a crash would leave it
        self.incarnations: dict[str, set[str]] = {}
        self.past: list[tuple[Any, State, bool]] = []  # revision, state then, lost in a crash
        self.shadow: State = {}
        self.live = self.store.watch()

    # --- the model's own view ------------------------------------------------------------

    def commit(self, *writes: Any) -> Any:
        out = self.store.commit_now(writes)
        volatile = all(isinstance(w, PutEvent | PutStatus) for w in writes)
        if not volatile and any(w.changed for w in out):
            self.carried = {n: o["status"] for n, o in self.model.items()}
        return out

    def after_durable(self) -> None:
        self.carried = {n: o["status"] for n, o in self.model.items()}

    # --- rules ---------------------------------------------------------------------------

    @rule(name=names, n=replicas, tags=labels, held=st.booleans())
    def create(self, name: str, n: int, tags: dict[str, str], held: bool) -> None:
        meta = {"labels": tags, "finalizers": ["f/1"] if held else []}
        write = Create(deployment(name), {"metadata": meta, "spec": {"replicas": n}})
        try:
            (w,) = self.store.commit_now([write])
        except AlreadyExists:
            assert name in self.model
            return
        assert name not in self.model
        uid = w.doc["metadata"]["uid"]
        assert uid not in self.incarnations.setdefault(name, set())
        self.incarnations[name].add(uid)
        self.model[name] = {
            "uid": uid, "replicas": n, "labels": dict(tags), "applied": set(), "held": held,
            "deleting": None, "status": None, "generation": 1, "said": True,
        }  # fmt: skip
        self.after_durable()

    @rule(name=names, n=st.none() | replicas, tags=labels)
    def apply(self, name: str, n: int | None, tags: dict[str, str]) -> None:
        spec = {} if n is None else {"replicas": n}
        (w,) = self.store.commit_now(
            [Apply(deployment(name), {"metadata": {"labels": tags}, "spec": spec})]
        )
        old = self.model.get(name)
        if old is None:
            self.incarnations.setdefault(name, set()).add(w.doc["metadata"]["uid"])
            self.model[name] = {
                "uid": w.doc["metadata"]["uid"], "replicas": 1 if n is None else n,
                "labels": dict(tags), "applied": set(tags), "held": False, "deleting": None,
                "status": None, "generation": 1, "said": n is not None,
            }  # fmt: skip
            self.after_durable()
            return
        before = (old["generation"], dict(old["labels"]), set(old["applied"]))
        for k in old["applied"] - set(tags):
            old["labels"].pop(k, None)
        old["labels"].update(tags)
        old["applied"] = set(tags)
        if n is not None and (n != old["replicas"] or not old["said"]):
            old.update(replicas=n, said=True)
            old["generation"] += 1
        assert w.changed == (before != (old["generation"], old["labels"], old["applied"]))
        if w.changed:
            self.after_durable()

    @rule(name=names, n=replicas, stale=st.booleans())
    def scale(self, name: str, n: int, stale: bool) -> None:
        doc = self.store.get(deployment(name))
        expected = None if doc is None else int(doc["metadata"]["resourceVersion"]) - stale
        try:
            (w,) = self.store.commit_now([Scale(deployment(name), n, expected=expected)])
        except NotFound:
            assert name not in self.model
            return
        except Conflict:
            assert stale
            return
        old = self.model[name]
        assert w.changed == (old["replicas"] != n or not old["said"])
        if w.changed:
            old.update(replicas=n, said=True)
            old["generation"] += 1
            self.after_durable()

    @precondition(lambda self: self.model)
    @rule(data=st.data(), value=replicas, durable=st.booleans())
    def put_status(self, data: Any, value: int, durable: bool) -> None:
        name = data.draw(st.sampled_from(sorted(self.model)))
        status = {"replicas": value}
        self.store.commit_now([PutStatus(deployment(name), status, durable=durable)])
        self.model[name]["status"] = status
        if durable and self.carried.get(name) != status:
            self.after_durable()

    @rule(name=names, grace=st.sampled_from([0, 0, 5]))
    def delete(self, name: str, grace: int) -> None:
        try:
            (w,) = self.store.commit_now([Delete(deployment(name), grace_s=grace)])
        except NotFound:
            assert name not in self.model
            return
        old = self.model[name]
        if grace == 0 and not old["held"]:
            assert w.deleted
            del self.model[name]
            self.after_durable()
            return
        at = self.now + grace
        before = old["deleting"]
        new = (at, grace) if before is None else (min(before[0], at), min(before[1], grace))
        assert w.changed == (new != before)
        if w.changed:
            old["deleting"] = new
            old["generation"] += 1
            self.after_durable()

    @rule(name=names)
    def release(self, name: str) -> None:
        old = self.model.get(name)
        if old is None or not old["held"]:
            return
        doc = self.store.get(deployment(name))
        meta = {**doc["metadata"], "finalizers": []}
        (w,) = self.store.commit_now([Replace(deployment(name), {**doc, "metadata": meta})])
        old["held"] = False
        due = old["deleting"] and (old["deleting"][1] == 0 or old["deleting"][0] <= self.now)
        assert w.deleted == bool(due)
        if due:
            del self.model[name]
        self.after_durable()

    @rule(name=st.sampled_from("pqrst"))
    def put_event(self, name: str) -> None:
        self.store.commit_now([PutEvent(event_key(name), {"reason": "R"})])

    @rule(name=names, other=names)
    def a_commit_that_fails(self, name: str, other: str) -> None:
        before = self.store.revision()
        writes = [
            PutEvent(event_key("never"), {}),
            Apply(deployment(name), {"spec": {"never": True}}),
            Delete(deployment(other), uid="nobody's"),
        ]
        with pytest.raises((NotFound, Conflict)) as caught:
            self.store.commit_now(writes)
        assert caught.value.index == 2
        assert self.store.revision() == before

    @rule(seconds=st.sampled_from([1, 10, -3600]))
    def time_passes(self, seconds: int) -> None:
        self.now += seconds

    @rule()
    def flush(self) -> None:
        self.store.flush()
        self.after_durable()

    @rule()
    def remember(self) -> None:
        self.past.append((self.store.revision(), self.present(), False))

    @rule(clean=st.booleans())
    def reopen(self, clean: bool) -> None:
        old = self.store
        self.fold_live()
        if clean:
            old.close()
            self.after_durable()
        before = old.revision()
        self.store = MemoryStore(limits=LIMITS, clock=lambda: self.now, disk=old.disk)
        if clean:
            assert self.store.revision() == before
        else:
            assert self.store.revision() > before
            durable = old._meta.revision | old._prefix
            self.past = [(r, s, lost or r > durable) for r, s, lost in self.past]
            for name, o in self.model.items():
                o["status"] = self.carried.get(name)
        self.shadow = self.present()
        self.live = self.store.watch()

    # --- what must hold ------------------------------------------------------------------

    def present(self) -> State:
        return {
            ObjectKey(d["kind"], "default", d["metadata"]["name"]): d
            for kind in ("Deployment", "Event")
            for d in self.store.list(kind).docs
        }

    def fold_live(self) -> None:
        self.shadow = fold(self.shadow, self.drain(self.live))
        assert self.live.revision == self.store.revision()

    @invariant()
    def reads_show_the_model(self) -> None:
        docs = {d["metadata"]["name"]: d for d in self.store.list("Deployment").docs}
        assert docs.keys() == self.model.keys()
        for name, o in self.model.items():
            doc = docs[name]
            meta = doc["metadata"]
            assert doc == self.store.get(deployment(name))
            assert meta["uid"] == o["uid"]
            assert meta.get("labels", {}) == o["labels"]
            assert doc["spec"].get("replicas") == o["replicas"]
            assert doc.get("status") == o["status"]
            assert meta["generation"] == o["generation"]
            assert ("deletionTimestamp" in meta) == (o["deleting"] is not None)
            assert ("finalizers" in meta) == o["held"]
        for uids in self.incarnations.values():
            for uid in uids:
                alive = uid in {o["uid"] for o in self.model.values()}
                assert self.store.tombstoned(uid) == (not alive)
        assert len(self.store.list("Event").docs) <= LIMITS.events_kept_max

    @invariant()
    def a_live_watch_leads_to_the_present(self) -> None:
        self.fold_live()
        assert self.shadow == self.present()

    @invariant()
    def a_watch_from_the_past_leads_to_the_present(self) -> None:
        for revision, state, lost in self.past[-4:]:
            try:
                watch = self.store.watch(since=revision)
            except Compacted:
                assert lost or revision - self.store._prefix < self.store._meta.log_floor
                continue
            assert not lost
            with watch:
                assert fold(state, self.drain(watch)) == self.present()

    def drain(self, watch: Watch) -> list[Event]:
        """What is ready, and no more."""
        out: list[Event] = []
        while events := watch.batch_nowait():
            out += events
        return out


StoreMachine.TestCase.settings = settings(max_examples=examples(60), stateful_step_count=40)
TestStoreAgainstModel = StoreMachine.TestCase

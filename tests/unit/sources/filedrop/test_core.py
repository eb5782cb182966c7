"""The rules of the file drop as a function of two tables, and as a random walk over them."""

import os

import pytest
from attrs import evolve
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from edgek.api.meta import ObjectKey
from edgek.sources.filedrop import core, records
from edgek.sources.filedrop.core import (
    Applied,
    Apply,
    Complain,
    Delete,
    FileOrigin,
    ManifestFile,
    outlasting,
    plan,
)
from edgek.sources.filedrop.reading import is_manifest, shown
from tests.conftest import examples

HERE = "inode 7"


def key(name: str, kind: str = "ConfigMap") -> ObjectKey:
    return ObjectKey(kind, "" if kind == "Namespace" else "default", name)


def seen(*names: str, hash_: str = "") -> ManifestFile:
    return ManifestFile(hash_ or "+".join(names), tuple(map(key, names)))


def broken(*mentions: str) -> ManifestFile:
    return ManifestFile("?", error="x.yaml:1:1: bad", mentions=frozenset(mentions))


def applied(file: str, *names: str, directory: str = HERE, held: tuple = ()) -> Applied:
    objects = {key(n): f"uid-{n}" for n in (*names, *held)}
    return Applied(file, "+".join(names), directory, objects, frozenset(map(key, held)))


def uid(*names: str) -> tuple:
    return tuple((key(n), f"uid-{n}") for n in names)


def decide(files: dict, index: tuple[Applied, ...] = (), directory: str = HERE, **more) -> list:
    """Every file of the index that is not among `files` was looked for and is gone."""
    looked = {**dict.fromkeys((a.file for a in index), None), **files}
    return plan(looked, {a.file: a for a in index}, directory, **more)


def test_adding_applies():
    assert decide({"a.yaml": seen("x")}) == [Apply("a.yaml")]


def test_what_is_in_force_is_left_alone():
    assert decide({"a.yaml": seen("x")}, (applied("a.yaml", "x"),)) == []


def test_editing_updates_and_deletes_what_is_no_longer_listed():
    got = decide({"a.yaml": seen("y")}, (applied("a.yaml", "x", "y"),))
    assert got == [Apply("a.yaml", deletes=uid("x"))]


def test_removing_the_file_deletes_its_objects():
    assert decide({}, (applied("a.yaml", "x", "y"),)) == [Delete("a.yaml", uid("x", "y"))]


def test_namespaces_go_last():
    objects = {key("n", "Namespace"): "1", key("x"): "2"}
    (got,) = decide({}, (Applied("a.yaml", "", HERE, objects),))
    assert [k.kind for k, _ in got.deletes] == ["ConfigMap", "Namespace"]


def test_renaming_only_changes_hands():
    got = decide({"b.yaml": seen("x")}, (applied("a.yaml", "x"),))
    assert got == [Apply("b.yaml"), Delete("a.yaml", held=uid("x"))]
    left = Applied("a.yaml", "", HERE, dict(uid("x")), frozenset({key("x")}))
    assert decide({"b.yaml": seen("x")}, (left, applied("b.yaml", "x"))) == [Delete("a.yaml")]


def test_moving_an_object_between_files_deletes_nothing():
    got = decide(
        {"a.yaml": seen("y"), "b.yaml": seen("x", "z")},
        (applied("a.yaml", "x", "y"), applied("b.yaml", "z")),
    )
    assert got == [Apply("a.yaml", held=uid("x")), Apply("b.yaml")]


def test_an_object_moved_into_a_file_that_is_refused_waits_there():
    files = {"a.yaml": seen("x"), "b.yaml": seen("x", "y")}  # both list x: b is refused
    index = (applied("a.yaml", "y"),)
    assert decide(files, index)[0] == Apply("a.yaml", held=uid("y"))


def test_an_invalid_file_keeps_what_it_applied():
    (got,) = decide({"a.yaml": broken()}, (applied("a.yaml", "x"),))
    assert got == Complain("a.yaml", "ManifestInvalid", "x.yaml:1:1: bad")


def test_an_object_that_an_invalid_file_mentions_waits():
    files = {"a.yaml": seen("y"), "b.yaml": broken("x", "kind")}
    apply, complaint = decide(files, (applied("a.yaml", "x", "y"),))
    assert apply == Apply("a.yaml", held=uid("x"))
    assert isinstance(complaint, Complain)
    index = (applied("a.yaml", "y", held=("x",)),)
    assert decide(files, index) == [complaint]
    fixed = {"a.yaml": seen("y"), "b.yaml": seen("x")}
    assert decide(fixed, index) == [Apply("b.yaml")]
    passed_on = (*index, applied("b.yaml", "x"))
    assert decide(fixed, passed_on) == [Delete("a.yaml", gone=False)]
    without = {"a.yaml": seen("y")}
    assert decide(without, index) == [Delete("a.yaml", deletes=uid("x"), gone=False)]
    assert decide(files, index, again={"a.yaml"})[0] == Apply("a.yaml", held=uid("x"))


def test_a_file_gone_while_another_that_mentions_its_objects_is_invalid():
    index = (applied("a.yaml", "x", "y"),)
    removal = decide({"b.yaml": broken("x")}, index)[-1]
    assert removal == Delete("a.yaml", deletes=uid("y"), held=uid("x"))
    left = (Applied("a.yaml", "", HERE, dict(uid("x")), frozenset({key("x")})),)
    assert [type(a) for a in decide({"b.yaml": broken("x")}, left)] == [Complain]
    assert decide({}, left) == [Delete("a.yaml", deletes=uid("x"))]


def test_the_first_by_name_wins_and_the_other_is_refused_whole():
    got = decide({"b.yaml": seen("x", "z"), "a.yaml": seen("x")})
    assert got[0] == Apply("a.yaml")
    assert isinstance(got[1], Complain)
    assert (got[1].file, got[1].reason) == ("b.yaml", "ManifestConflict")
    assert "ConfigMap default/x is also in a.yaml" in got[1].message


def test_the_file_that_has_an_object_keeps_it():
    index = (applied("b.yaml", "x", "z"),)
    for live in (seen("x", "z"), broken()):
        refusal, *_ = got = decide({"a.yaml": seen("x"), "b.yaml": live}, index)
        assert (refusal.file, refusal.reason) == ("a.yaml", "ManifestConflict")
        assert all(isinstance(action, Complain) for action in got)
    assert decide({"a.yaml": seen("x"), "b.yaml": seen("z")}, index)[0] == Apply("a.yaml")


def test_what_a_refused_file_applied_before_stays():
    files = {"a.yaml": seen("x"), "b.yaml": seen("x", "z")}
    # An earlier release let the first by name take an object, which both records then list.
    after = (applied("a.yaml", "x"), applied("b.yaml", "x", "z"))
    assert [type(a) for a in decide(files, after)] == [Complain]
    # The winner goes: the other takes over, and nothing is deleted on the way.
    assert decide({"b.yaml": files["b.yaml"]}, after) == [Delete("a.yaml")]


def test_nobody_takes_what_an_unreadable_file_holds():
    files = {"a.yaml": broken(), "b.yaml": seen("x")}
    got = decide(files, (applied("a.yaml", "x"),))
    assert [c.reason for c in got] == ["ManifestInvalid", "ManifestConflict"]
    let_go = (applied("a.yaml", held=("x",)),)
    assert decide(files, let_go, elsewhere={key("x")})[1] == Apply("b.yaml")


def test_a_file_not_looked_for_yet_is_not_gone():
    index = {"a.yaml": applied("a.yaml", "x")}
    assert plan({}, index, HERE) == []
    # Perhaps a rename: neither refused nor applied before that is known, and nothing is said.
    assert plan({"b.yaml": seen("x")}, index, HERE) == []
    assert plan({"b.yaml": seen("x"), "a.yaml": None}, index, HERE)[0] == Apply("b.yaml")


def test_while_files_are_due_nothing_is_deleted():
    index = (applied("a.yaml", "x", "y"),)
    assert decide({}, index, pending=True) == []
    edited = {"a.yaml": seen("y")}
    assert decide(edited, index, pending=True) == [Apply("a.yaml", held=uid("x"))]


def test_another_directory_proves_nothing():
    (got,) = decide({}, (applied("a.yaml", "x", directory="inode 8"),))
    assert isinstance(got, Complain)
    assert got.reason == "ManifestKept"
    assert decide({}, (applied("a.yaml", "x"),), directory="") == []


def test_a_file_found_in_another_directory_is_adopted_there():
    index = (applied("a.yaml", "x", directory="inode 8"),)
    assert decide({"a.yaml": seen("x")}, index) == [Apply("a.yaml")]


@pytest.mark.parametrize(
    ("then", "now", "is_deleted"),
    [
        (FileOrigin("one", (5,)), FileOrigin("one", (5,)), True),
        (FileOrigin("one", (5,)), FileOrigin("two", (5,)), False),
        (FileOrigin("one", (5,)), FileOrigin("one", (6,)), False),
        (FileOrigin("one", (0,)), FileOrigin("one", (6,)), True),
        (FileOrigin("one", (5,)), FileOrigin("one", (0,)), True),
        (FileOrigin("one", (5, 7)), FileOrigin("one", (5, 8)), False),
        (FileOrigin("one", written_s=9.5), FileOrigin("one", (9 * 10**9,)), True),
        (FileOrigin("one", written_s=9.5), FileOrigin("one", (10 * 10**9,)), False),
        (FileOrigin("one", written_s=9.5), FileOrigin("two", (9 * 10**9,)), False),
    ],
)
def test_only_what_this_installation_saw_in_this_directory_is_deleted(then, now, is_deleted):
    index = (evolve(applied("a.yaml", "x", "y", held=("z",)), origin=then),)
    for files in ({}, {"a.yaml": seen("x")}, {"a.yaml": seen("x", "y")}):
        (got,) = decide(files, index, origin=lambda _: now)
        assert bool(getattr(got, "deletes", ())) == is_deleted, files


def test_what_other_nodes_hold_is_deleted_once_they_let_go_of_it():
    got = decide({}, (applied("a.yaml", "x", "y"),), elsewhere={key("x")})
    assert got == [Delete("a.yaml", deletes=uid("y"), held=uid("x"))]
    left = (applied("a.yaml", held=("x",)),)
    assert decide({}, left, elsewhere={key("x")}) == []
    assert decide({}, left) == [Delete("a.yaml", deletes=uid("x"))]


def test_the_last_of_several_versions_across_nodes_is_applied_again():
    index = {"a.yaml": applied("a.yaml", "x", "y"), "b.yaml": applied("b.yaml", "z")}
    same, other = {"x+y": "a.yaml of node n2"}, {"v2": "a.yaml of node n3"}
    both = same | other
    assert outlasting(index, {key("x"): both}, {key("x"): same}) == {"a.yaml"}
    assert outlasting(index, {key("x"): other}, {}) == {"a.yaml"}
    assert not outlasting(index, {key("x"): same}, {}), "it was one intent"
    assert not outlasting(index, {key("x"): both}, {key("x"): other}), "still contested"
    assert not outlasting(index, {key("x"): other}, {key("x"): {"v3": ""}}), "edited there"
    assert not outlasting(index, {key("x"): other, key("y"): other}, {key("y"): other})


def test_what_the_store_refused_is_not_tried_again_until_saved():
    files = {"a.yaml": seen("x")}
    assert decide(files, settled={"a.yaml": "x"}) == []
    assert decide(files, settled={"a.yaml": "x"}, again={"a.yaml"}) == [Apply("a.yaml")]
    assert decide(files, settled={"a.yaml": "older"}) == [Apply("a.yaml")]


def test_saving_without_a_change_applies_again():
    index = (applied("a.yaml", "x"),)
    assert decide({"a.yaml": seen("x")}, index, again={"a.yaml"}) == [Apply("a.yaml")]


def test_objects_are_limited(monkeypatch):
    monkeypatch.setattr(core, "OBJECTS_MAX", 3)
    apply, complaint = decide({"a.yaml": seen("x", "y"), "b.yaml": seen("v", "w")})
    assert apply == Apply("a.yaml")
    assert isinstance(complaint, Complain)
    assert complaint.reason == "ManifestLimit"


def test_records_survive_the_way_through_the_store():
    one = Applied(
        "a b.yaml",
        "h",
        HERE,
        {key("x"): "u1", key("n", "Namespace"): "", key("y"): "u2"},
        frozenset({key("y")}),
    )
    doc = records.document("node", one)
    assert records.parse(doc) == ("node", one)
    theirs = {"h": "a b.yaml of node other"}
    assert records.split([doc, records.document("other", one)], "node") == (
        {"a b.yaml": one},
        {key("x"): theirs, key("n", "Namespace"): theirs},
    )


def test_foreign_and_damaged_records_are_nothing():
    doc = records.document("node", applied("a.yaml", "x"))
    assert records.parse({**doc, "data": {"format": "2"}}) is None
    assert records.parse({**doc, "data": {**doc["data"], "objects": "a\tb"}}) is None
    assert records.parse({**doc, "metadata": {"name": "mine"}}) is None
    empty = records.document("node", Applied("a.yaml", "", HERE))
    assert records.parse(empty) == ("node", Applied("a.yaml", "", HERE))


def test_a_file_without_objects_is_forgotten_when_it_goes():
    assert decide({"a.yaml": None}, (applied("a.yaml"),)) == [Delete("a.yaml")]


def test_names_are_shown_so_that_they_break_nothing():
    assert shown("a b-\u00e9.yaml") == "a b-\u00e9.yaml"
    assert shown(os.fsdecode(b"\xff.yaml")) == r"\xff.yaml"
    assert shown("a\nb\x1b[2J.yaml") == r"a\nb\x1b[2J.yaml"


def test_names_of_editors_are_not_manifests():
    for name in ("a.yaml", "a.yml", "a.json", "a.b.yaml"):
        assert is_manifest(name)
    for name in (".a.yaml", "a.yaml~", ".a.yaml.swp", "#a.yaml#", "4913", "a.toml", "a.yaml.new"):
        assert not is_manifest(name)


FILES = ["a.yaml", "b.yaml", "c.yaml"]
OBJECTS = ["w", "x", "y", "z"]


class Walk(RuleBasedStateMachine):
    """A person edits files at random, typos included; the agent dies between any two commits."""

    def __init__(self) -> None:
        super().__init__()
        self.files: dict[str, ManifestFile] = {}
        self.index: dict[str, Applied] = {}
        self.store: dict[ObjectKey, str] = {}
        self.foreign = key("w")  # lives without any file
        self.store[self.foreign] = "uid-foreign"
        self.born = 0
        self.directory = HERE

    def looked(self) -> dict[str, ManifestFile | None]:
        return {**dict.fromkeys(self.index), **self.files}

    @rule(file=st.sampled_from(FILES), names=st.sets(st.sampled_from(OBJECTS[1:]), min_size=1))
    def save(self, file, names):
        self.files[file] = seen(*sorted(names))

    @rule(file=st.sampled_from(FILES), mentions=st.sets(st.sampled_from(OBJECTS[1:]), min_size=1))
    def save_with_a_typo(self, file, mentions):
        self.files[file] = broken(*mentions)

    @rule(file=st.sampled_from(FILES))
    def remove(self, file):
        self.files.pop(file, None)

    @rule(old=st.sampled_from(FILES), new=st.sampled_from(FILES))
    @precondition(lambda self: self.files)
    def rename(self, old, new):
        if old in self.files and old != new:
            self.files[new] = self.files.pop(old)

    @rule(name=st.sampled_from(OBJECTS[1:]))
    def recreate_by_hand(self, name):
        """Somebody deletes an object and makes it again: that one is not the file's."""
        self.born += 1
        if key(name) in self.store:
            self.store[key(name)] = f"by-hand-{self.born}"

    @rule(crash_after=st.integers(0, 6), blind=st.sets(st.sampled_from(FILES), max_size=1))
    def agent(self, crash_after, blind):
        before = dict(self.store)
        looked = {n: f for n, f in self.looked().items() if n not in blind}
        for action in plan(looked, self.index, self.directory, pending=bool(blind))[:crash_after]:
            self.carry_out(action)
        wanted = {k for f in self.files.values() for k in f.keys}
        mentioned = {key(n) for f in self.files.values() if f.error for n in f.mentions}
        lost = before.keys() - self.store.keys()
        assert not lost & wanted, "deleted what a valid file lists"
        assert not lost & mentioned, "deleted what an invalid file mentions"
        for gone in lost:
            assert not before[gone].startswith("by-hand"), "deleted what no file applied"

    def carry_out(self, action) -> None:
        if isinstance(action, Complain):
            return
        for k, u in action.deletes:
            if self.store.get(k) == u:
                del self.store[k]
        objects = dict(action.held)
        if isinstance(action, Apply):
            for k in self.files[action.file].keys:
                if k not in self.store:
                    self.born += 1
                    self.store[k] = f"uid-{self.born}"
                elif self.store[k].startswith("by-hand"):
                    self.store[k] = self.store[k].replace("by-hand", "adopted")
                objects[k] = self.store[k]
        held = frozenset(k for k, _ in action.held)
        if isinstance(action, Delete) and not objects:
            del self.index[action.file]
        else:
            hash_ = self.files[action.file].hash if action.file in self.files else ""
            self.index[action.file] = Applied(action.file, hash_, self.directory, objects, held)

    @invariant()
    def what_no_file_made_lives(self):
        assert self.store[self.foreign] == "uid-foreign"

    @invariant()
    def a_missing_directory_deletes_nothing(self):
        assert not [
            a
            for a in plan(dict.fromkeys(self.index), self.index, "")
            if not isinstance(a, Complain)
        ]

    @invariant()
    def it_comes_to_rest(self):
        """From any state, carrying plans out ends, and then every accepted file is in force."""
        saved = dict(self.index), dict(self.store), self.born
        for _ in range(10):
            todo = [
                a
                for a in plan(self.looked(), self.index, self.directory)
                if not isinstance(a, Complain)
            ]
            if not todo:
                break
            for action in todo:
                self.carry_out(action)
        else:
            raise AssertionError(f"still busy: {todo}")
        refused = {a.file for a in plan(self.looked(), self.index, self.directory)}
        for file, one in self.files.items():
            if file not in refused:
                assert set(one.keys) <= self.store.keys()
        self.index, self.store, self.born = saved


HOSTS = ["n1", "n2", "n3"]


class Copies(RuleBasedStateMachine):
    """One file on several hosts, each of which decides on what it has heard of the others, and
    writes a while later."""

    def __init__(self) -> None:
        super().__init__()
        self.there = set(HOSTS)
        self.records = {host: applied("a.yaml", "x") for host in HOSTS}
        self.heard = {host: dict(self.records) for host in HOSTS}
        self.planned: dict[str, list] = {}
        self.lives = True

    @rule(host=st.sampled_from(HOSTS))
    def remove(self, host):
        self.there.discard(host)

    @rule(host=st.sampled_from(HOSTS), other=st.sampled_from(HOSTS))
    def hear(self, host, other):
        self.heard[host][other] = self.records[other]

    @rule(host=st.sampled_from(HOSTS))
    def decide(self, host):
        others = [one for other, one in self.heard[host].items() if one and other != host]
        own = self.records[host]
        self.planned[host] = decide(
            {"a.yaml": seen("x")} if host in self.there else {},
            (own,) if own else (),
            elsewhere={k for one in others for k in one.listed},
        )

    @rule(host=st.sampled_from(HOSTS))
    def write(self, host):
        for action in self.planned.pop(host, []):
            held = tuple(k.name for k, _ in action.held)
            self.records[host] = applied("a.yaml", held=held) if held else None
            self.lives = self.lives and not action.deletes

    @invariant()
    def it_lives_as_long_as_any_copy(self):
        assert self.lives or not self.there

    @invariant()
    def it_goes_with_the_last_copy(self):
        """However far each host has come, once they have heard of each other."""
        heard = {host: dict(others) for host, others in self.heard.items()}
        saved = dict(self.records), heard, dict(self.planned), self.lives
        for host in HOSTS * 4:  # write what was planned, let go, delete, forget
            self.write(host)
            self.heard[host] = dict(self.records)
            self.decide(host)
        assert self.lives == bool(self.there)
        assert self.there or not any(self.records.values()), "remembered for good"
        self.records, self.heard, self.planned, self.lives = saved


TestWalk = Walk.TestCase
TestWalk.settings = settings(max_examples=examples(60), stateful_step_count=20)
TestCopies = Copies.TestCase
TestCopies.settings = settings(max_examples=examples(60), stateful_step_count=20)

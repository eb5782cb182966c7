"""The comparison of the mounts that services had with those that they would get."""

from random import Random

import pytest

from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.projects.compose.data.mounts import (
    Disk,
    Mount,
    MountPlace,
    State,
    compare,
    paths_to_inspect,
)
from edgek.projects.compose.host import SOURCE, Held

SAME, MISSING, LINKED, MOVED, LEFT = State
HOME, DATA, SSD = "/srv/blog", "/srv/blog/data", "/ssd/data"
MARKS = {FOLDER: DATA, FOLDER_NODE: "pi", SOURCE: "data"}
HELD = Held("folder-data", MARKS, DATA, "pi", DATA, volume="folder-1")
ON_SSD = HELD._replace(marks=MARKS | {FOLDER: SSD}, folder=SSD, path=SSD, is_linked=True)
FAILED_OVER = HELD._replace(node="attic", path="/var/volumes/1")


def volume(name, part="", **more):
    return Mount("db", "/data", MountPlace(name, part), **more)


def path(name, node="pi", **more):
    return Mount("db", "/data", MountPlace(path=name, node=node), **more)


def folder(part="", held=HELD, source=DATA, **more):
    place = MountPlace(held.name, part, f"{held.path}/{part}".rstrip("/"), held.node)
    return Mount("db", "/data", place, source=f"{source}/{part}".rstrip("/"), **more)


def disk(*missing, links=None, at=HOME, reported=()):
    return Disk("pi", at, links or {}, missing, reported)


def on_ssd(source=DATA):
    return folder(held=ON_SSD, source=source)


def row(name, old, new, facts, *states, held=HELD):
    return pytest.param([old] if old else [], new, held, facts, list(states), id=name)


@pytest.mark.parametrize(
    ("old", "new", "held", "facts", "states"),
    [
        row("the same volume", volume("db"), volume("db"), disk(), SAME),
        row("a new mount", None, volume("db"), disk(), SAME),
        row("a renamed volume", volume("db"), volume("new"), disk(), LEFT),
        row("so from a source", volume("db"), volume("new"), Disk(), LEFT),
        row("another part", volume("db", "a"), volume("db", "b"), disk(), LEFT),
        row("a file server", volume("db"), volume("nas:/db"), disk(), LEFT),
        row("it only read", volume("a", is_writable=False), volume("b"), disk(), SAME),
        row("it only reads", volume("a"), volume("b", is_writable=False), disk(), SAME),
        row("the file leaves it out", volume("a"), volume("b", is_data=False), disk(), SAME),
        row("a volume for a folder", folder(), volume("db"), disk(), LEFT),
        row("another host path", path("/a"), path("/b"), disk(), LEFT),
        row("it ran on one that is gone", path("/a"), path("/b"), disk("/a"), LEFT),
        row("a typing error", path("/a", has_started=False), path("/b"), disk("/a"), SAME),
        row("that path on another node", path("/a"), path("/a", "attic"), disk(), LEFT),
        row("or on any", path("/a"), path("/a", ""), disk(), SAME),
        row("another name for it", path("/a"), path("/b"), disk(links={"/a": "/b"}), SAME),
        row("a host path becomes a claim", path(DATA), folder(), disk(), SAME),
        row("a missing host path", path("/a"), path("/a"), disk("/a"), MISSING),
        row("a new host path", None, path("/a"), disk("/a"), SAME),
        row("one that must exist", None, path("/a", must_exist=True), disk("/a"), MISSING),
        row("another node's", path("/a", "attic"), path("/a", "attic"), disk("/a"), SAME),
        row("a missing cache", path("/a"), path("/a", is_data=False), disk("/a"), SAME),
        row("a missing folder", folder(), folder(), disk(DATA), MISSING),
        row("after down", None, folder(), disk(DATA), MISSING),
        row("a first up", None, folder(), disk(DATA), SAME, held=HELD._replace(volume="")),
        row("it waits for a grant", folder(has_started=False), folder(), disk(DATA), SAME),
        row(
            "it waits for the folder",
            folder(has_started=False), folder(), disk(DATA, reported=[HELD.name]), MISSING,
        ),
        row("a missing part", folder("db"), folder("db"), disk(f"{DATA}/db"), MISSING),
        row("a new part", None, folder("db"), disk(f"{DATA}/db"), SAME),
        row("back to a missing one", volume("db"), folder(), disk(DATA), LEFT, MISSING),
        row(
            "after a failover",
            folder(held=FAILED_OVER), folder(held=FAILED_OVER), disk(DATA), SAME, held=FAILED_OVER,
        ),
        row("a link", folder(), folder(), disk(links={DATA: SSD}), LINKED),
        row("so at a start", folder(), folder(), disk(links={DATA: SSD}, at=""), LINKED),
        row("a link to nothing", folder(), folder(), disk(DATA, links={DATA: SSD}), MISSING),
        row(
            "a file's link",
            folder(), folder(), disk(links={DATA: SSD}), SAME,
            held=HELD._replace(marks=MARKS | {ONLY: "data"}),
        ),
        row("a followed link", None, on_ssd(), disk(links={DATA: SSD}), SAME, held=ON_SSD),
        row("it leads on", None, on_ssd(), disk(links={DATA: "/b"}), LINKED, held=ON_SSD),
        row("it is a folder again", None, on_ssd(), disk(), LINKED, held=ON_SSD),
        row("it is removed", None, on_ssd(), disk(DATA), SAME, held=ON_SSD),
        row("its target is named", None, on_ssd(SSD), disk(), SAME, held=ON_SSD),
        row("a copy", folder(), folder(source="/copy/data"), disk(at="/copy"), MOVED),
        row("renamed", folder(), folder(source="/new/data"), disk(DATA, at="/new"), MOVED, MISSING),
        row("a copy that names the data", folder(), folder(), disk(at="/copy"), SAME),
    ],
)  # fmt: skip
def test_each_place_gets_its_state(old, new, held, facts, states):
    assert [it.state for it in compare(old, [new], {held.name: held}, facts)] == states


def test_a_mount_that_the_file_drops_is_no_question():
    assert compare([folder()], [], {HELD.name: HELD}, disk(DATA)) == []


@pytest.mark.parametrize(
    ("new", "left"),
    [
        ([Mount("db", "/data/18", MountPlace("new"))], ["old=new"]),
        ([Mount("pg", "/data", MountPlace("new"), image="lab/postgres:18")], ["old=new"]),
        ([Mount("pg", "/data/18", MountPlace("new"), image="postgres")], ["old=new"]),
        ([Mount("db", "/data/18", MountPlace("old"))], []),
        ([Mount("pg", "/data", MountPlace("old"), image="postgres")], []),
        ([Mount("cache", "/data", MountPlace("new"), image="redis")], []),
        ([volume("old"), Mount("db", "/more", MountPlace("new"))], []),
        ([volume("old"), Mount("pg", "/data", MountPlace("new"), image="postgres")], []),
        ([Mount("db", "/was", MountPlace("old")), Mount("db", "/data/18", MountPlace("new"))], []),
        ([Mount("db", "/etc/db", MountPlace("new"), is_writable=False)], []),
    ],
)
def test_one_edit_may_also_change_the_service_or_the_target(new, left):
    findings = compare([volume("old", image="postgres:17")], new, {}, disk())
    assert [it.switch() for it in findings if it.state is LEFT] == left


def test_a_switch_names_both_places_and_the_nodes_if_only_they_differ():
    def switch(old, new):
        (finding,) = compare([old], [new], {}, disk())
        return finding.switch()

    assert switch(volume("db", "a"), path("/b")) == "db/a=/b"
    assert switch(path("/a"), path("/a", "attic")) == "pi:/a=attic:/a"


def test_a_service_that_is_told_same_sees_the_files_that_it_had():
    """The model gives each directory its own files, and follows links as a container would."""
    places = [volume("a"), volume("b"), volume("a", "x"), folder(), folder("x")]
    places += [path(name) for name in ("/a", "/b", DATA, f"{DATA}/x", SSD)]
    seen = set()
    for seed in range(2000):
        rng = Random(seed)
        old, new = ([rng.choice(places)._replace(target=at) for at in "xyz"] for _ in "12")
        link, gone = rng.choice([("/a", "/b"), (DATA, SSD), ("/-", "/-")]), rng.choice(places)

        def real(name, link=link):
            return link[1] + name.removeprefix(link[0]) if name.startswith(link[0]) else name

        def files(mount, gone=gone):
            name = real(mount.place.path) or mount.place.name()
            return None if gone.place.path and name.startswith(real(gone.place.path)) else name

        asked = set(paths_to_inspect([*old, *new], {HELD.name: HELD}, HOME))
        links = {name: real(name) for name in asked}
        facts = disk(*(name for name in asked if not files(path(name))), links=links)
        findings = compare(old, new, {HELD.name: HELD}, facts)
        for before, after in zip(old, new, strict=True):
            states = {it.state for it in findings if it.mount == after}
            is_kept = files(after) is not None and files(before) == files(after)
            is_behind_link = after.place.volume == HELD.name and link[0] == DATA
            assert (states == {SAME}) == (is_kept and not is_behind_link), (seed, before, after)
            assert states == {SAME} or SAME not in states
            seen |= states
    assert seen == {SAME, MISSING, LINKED, LEFT}

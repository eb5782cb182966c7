"""One table of cases, against every command that chooses a copy of lost data."""

import re

import pytest

from edgek.api.copies import KnownCopy, from_answer
from edgek.cli.volumes import recover
from edgek.client.console import Undecided, decide
from edgek.client.failure import Failure
from edgek.client.routes.backups import RepositoryAccess
from edgek.controllers.claims import known_copies
from edgek.controllers.storage import losses
from edgek.procedures import chooser
from edgek.procedures.backups import restore
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.repository import Repository
from edgek.procedures.backups.survivors import Survivor
from edgek.procedures.kit import kit_plan, kit_point
from edgek.procedures.kit.kits import Kit
from edgek.procedures.replace import backups, copies
from edgek.procedures.restore import one_file, planning
from edgek.procedures.restore.options import RestoreOptions
from edgek.storage.backup.new_host import Data
from tests.support.storage.copy_answers import catalogue, listed_copy

MIB = 1 << 20
# The standings of the backups, oldest first; the index of the last good one, if there is a choice.
CASES = [
    (["Good"], None),
    (["Good", "Good"], None),
    (["Good", "Good", "Doubtful"], 1),
    (["Good", "Doubtful", "Doubtful"], 0),
    (["Good", "Future"], 0),
    (["Good", "Doubtful", "Good"], None),
]


class Person:
    """Without an answer, it is a script."""

    is_live = True

    def __init__(self, answer=""):
        self.answer, self.can_ask, self.text, self.was_asked = answer, bool(answer), "", False

    def say(self, text):
        self.text += f"{text}\n"

    note = say

    def prompt(self, _question, default, choices):
        """Answer with the key of the line that names the wanted copy."""
        self.was_asked = True
        found = re.search(rf"^  (\d)  take [^,]*, {self.answer} ", self.text, re.MULTILINE)
        return found[1] if found else default

    def decide(self, question):
        return decide(self, question, yes=False, dry_run=False)


def point(index, standing="Good", store="backup", **more):
    year = 2999 if standing == "Future" else 2020
    return {
        "name": f"{store}-{index}",
        "store": store,
        "takenAt": f"{year}-06-01T{index:02}:00:00Z",
        "standing": standing,
        "claims": ["db"],
        "sizeBytes": 4096 if standing == "Doubtful" else MIB,
        "foreign": False,
        "problem": "",
        "reason": "",
        "partial": False,
        "lacks": [],
        **more,
    }


def project_restore(points, person, monkeypatch, *, plan=("lostNodes",), at="now", yes=False):
    history = {"project": "blog", "now": "2021-01-01T00:00:00Z", "unread": []}
    history |= {"items": [], "otherItems": points}
    monkeypatch.setattr(planning.projects, "history", lambda *_: history)

    def plan_restore(_client, _project, name, **_):
        return dict.fromkeys(plan, name) | {"isDeleted": False}

    monkeypatch.setattr(planning.projects, "plan_restore", plan_restore)
    return planning._plan_at(None, RestoreOptions("blog", yes=yes), at, person)[plan[0]]


def node_replace(points, person, monkeypatch):
    volume = {"claim": "db", "changedAt": None, "foundBytes": None, "sizeBytes": MIB}
    choice = copies.choose_asking("blog", [volume], points, person.decide)
    begun = []
    monkeypatch.setattr(backups.projects, "history", lambda *_: {"otherItems": points})
    monkeypatch.setattr(backups.projects, "begin_restore", lambda _, n, *a, **k: begun.append(n))
    monkeypatch.setattr(backups, "_plan", lambda _client, _project, name, *_: name)
    monkeypatch.setattr(backups, "_node_of_the_rest", lambda *_: "attic")
    backups.restore(None, "blog", ["db"], "attic", "", person, chosen=choice.backup())
    assert begun == [choice.points["db"]["name"]]
    return begun[0]


def repository(points):
    """A backup has the note of an emptying only if an earlier one has revealed that."""
    listing, contents, marks = [], {}, {}
    for index, each in enumerate(points):
        marks = marks if each["standing"] == "Doubtful" else {}
        meta = {"name": "db", "namespace": "blog", "annotations": marks}
        claim = {"kind": "PersistentVolumeClaim", "metadata": meta, "spec": {"volumeName": "v"}}
        volume = {"name": "v", "namespace": "blog", "node": "n", "snapshot": each["name"]}
        contents[str(index)] = Backup({}, {}, [claim], [], [volume], [])
        if each["standing"] == "Doubtful" and not marks:
            at = int(chooser.time_of(each))
            marks = losses.marks(losses.Loss("", 1, at - 3600, reason=losses.EMPTIED, noticed=at))
        length = each.get("length", each["sizeBytes"])
        listing.append(
            {"id": str(index), "time": each["takenAt"], "cluster": "c", "schedule": "s"}
            | {"complete": True, "own": True, "images": []}
            | {"claims": [{"claim": "blog/db", "snapshot": each["name"]}]}
            | {"sizes": {each["name"]: f"{length}:{each['sizeBytes']}"}}
        )
    source = Repository(None, RepositoryAccess("s"), None)
    source.points, source.contents = lambda: listing, contents.get
    return source


def kit(points, person, monkeypatch):
    monkeypatch.setattr(kit_point, "site_of", lambda _: "ours")
    choice = kit_point.choose(Kit("/repository", "s", "ours", {}), repository(points), None)
    choice, refusals = kit_point.past_doubts(choice, ["blog"], {}, person.decide)
    with chooser.refusing(refusals):
        return choice.backup.volumes[0]["snapshot"]


def schedule(points, person, _monkeypatch):
    options = restore.BackupRestoreOptions(RepositoryAccess("s"))
    found, refusals = restore._read_all(repository(points), options, person.decide, dry_run=False)
    assert not (refusals and (found.volumes or found.objects))
    with chooser.refusing(refusals):
        return found.volumes and found.volumes[0]["snapshot"]


def one_namespace(points, person, _monkeypatch, claim=None):
    options = restore.BackupRestoreOptions(RepositoryAccess("s"), namespace="blog")
    return restore._read(repository(points), options, claim, person.decide).volumes[0]["snapshot"]


def one_claim(*given):
    return one_namespace(*given, "blog/db")


COMMANDS = [project_restore, node_replace, kit, schedule, one_namespace, one_claim]


@pytest.mark.parametrize(("standings", "good"), CASES)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_person_chooses_and_a_script_is_refused(command, standings, good, monkeypatch):
    points = [point(*each) for each in enumerate(standings)]
    newest, script = points[-1]["name"], Person()
    if good is None:
        person = Person("unasked")
        assert (command(points, person, monkeypatch), person.was_asked) == (newest, False)
        assert (command(points, script, monkeypatch), "Warning" in script.text) == (newest, False)
        return
    pair = [newest, points[good]["name"]]
    for name in pair:
        assert command(points, Person(name), monkeypatch) == name
    with pytest.raises(Undecided, match=" days old, 1 MiB") as refusal:
        command(points, script, monkeypatch)
    lines = re.findall(r"^    edgek .*\b(?:backup-)?(\d)$", str(refusal.value), re.MULTILINE)
    assert [f"backup-{number}" for number in lines] == pair
    with pytest.raises(Undecided):
        command(points, Person("neither"), monkeypatch)


def test_a_doubtful_copy_is_a_question_even_without_a_good_one(monkeypatch):
    with pytest.raises(Undecided, match="--point blog=backup-1"):
        node_replace([point(0, "Doubtful"), point(1, "Doubtful")], Person(), monkeypatch)


@pytest.mark.parametrize(("standings", "good"), [*CASES, (["Good", "TakenBack"], 0)])
def test_volume_recover_lists_the_last_good_copy_first(standings, good):
    known = [
        KnownCopy(kind="backup", name=str(n), node="", time=n, epoch=1, standing=s)
        for n, s in enumerate(standings)
    ]
    assert known_copies.best_first(known)[0] == known[-1 if good is None else good]


def restore_of_intact_data(points, person, monkeypatch):
    return project_restore(points, person, monkeypatch, plan=["doneRequest"])


def restore_of_one_file(points, person, monkeypatch):
    def plan_from(_client, name, path, options, _console):
        return one_file.FileRestorePlan(options, name, path, one_file.CopyOut(path, b""))

    monkeypatch.setattr(planning, "points_up_to", lambda *_: points[::-1])
    monkeypatch.setattr(one_file, "plan_from", plan_from)
    return one_file.plan(None, "page", RestoreOptions("blog", at="now"), person).point


def as_listed(points):
    """Return the points as the agent lists a claim's copies for `volume recover`."""
    items = {
        each["name"]: listed_copy(
            each["name"],
            name=each["name"],
            time=each["takenAt"],
            standing=each["standing"],
            problem=each["problem"],
        )
        for each in points
    }
    return [items[copy.name] for copy in known_copies.best_first(map(from_answer, items.values()))]


def first_in_volume_recover(points, _person, _monkeypatch):
    return as_listed(points)[0]["id"]


def unreadable_and_doubtful(good_is_newer, store="backup"):
    """Return a good copy that cannot be read and a doubtful one that can, oldest first."""
    if good_is_newer:
        return [point(0, "Doubtful", store), point(1, store=store, problem="its disk is away")]
    return [point(0, store=store, problem="its disk is away"), point(1, "Doubtful", store)]


@pytest.mark.parametrize("good_is_newer", [False, True])
@pytest.mark.parametrize(
    "command", [first_in_volume_recover, restore_of_intact_data, restore_of_one_file]
)
def test_a_good_but_unreadable_copy_comes_before_a_doubtful_one(
    command, good_is_newer, monkeypatch
):
    points = unreadable_and_doubtful(good_is_newer)
    assert command(points, Person(), monkeypatch) == f"backup-{int(good_is_newer)}"


@pytest.mark.parametrize("command", [project_restore, node_replace])
def test_lost_data_gets_the_doubtful_copy_only_from_a_person(command, monkeypatch):
    assert command(unreadable_and_doubtful(True), Person(), monkeypatch) == "backup-1"
    points = unreadable_and_doubtful(False)
    with pytest.raises(Undecided, match="the last good copy, backup-0"):
        command(points, Person(), monkeypatch)
    assert command(points, Person("backup-1"), monkeypatch) == "backup-1"


@pytest.mark.parametrize("good_is_newer", [False, True])
def test_from_replica_takes_the_doubtful_one_only_by_its_name(good_is_newer):
    listing = catalogue(as_listed(unreadable_and_doubtful(good_is_newer, "replica")))
    with pytest.raises(Failure, match="several copies match"):
        recover._choose(listing, "replica", "")
    doubtful = f"replica-{int(not good_is_newer)}"
    assert recover._choose(listing, doubtful, "")["standing"] == "Doubtful"


@pytest.mark.parametrize("command", [project_restore, node_replace])
def test_a_copy_that_was_taken_back_is_not_offered(command, monkeypatch):
    assert command([point(0), point(1, "TakenBack")], Person("unasked"), monkeypatch) == "backup-0"


def test_the_replica_of_data_in_use_is_a_question_only_for_now(monkeypatch):
    points, script = [point(0), point(1), point(2, store="replica")], Person()

    def chosen(person, **options):
        return project_restore(points, person, monkeypatch, plan=["doneRequest"], **options)

    assert chosen(Person("backup-1")) == "backup-1"
    assert chosen(Person("replica-2")) == "replica-2"
    for console, options in ((script, {}), (script, {"at": "today"}), (Person("1"), {"yes": True})):
        with pytest.raises(Undecided, match="blog backup-1"):
            chosen(console, **options)
    assert chosen(Person("backup-1"), at="1 hour ago") == "replica-2"


def test_the_backup_of_another_projects_restore_is_taken_only_if_it_has_to_be(monkeypatch):
    points, script = [point(0), point(1, startedByRestoreOf=["shop"])], Person()
    assert project_restore(points, script, monkeypatch, plan=["doneRequest"]) == "backup-0"
    assert "the restore of another project started it" in script.text
    assert project_restore(points[1:], script, monkeypatch, plan=["doneRequest"]) == "backup-1"
    assert project_restore(points, script, monkeypatch) == "backup-1"  # The data is lost.


def kit_keeps(folders):
    found = [
        Survivor(Data(name, "blog", name, "n", MIB, read_only, name, "", "", ""), size, 10 + later)
        for name, (later, size, read_only) in folders.items()
    ]
    return [each.data.claim for each in kit_plan.kept_folders(found, {"blog": 10}, None)]


def node_replace_keeps(folders):
    backup = point(0, claims=list(folders))
    volumes = [
        {"claim": name, "changedAt": chooser.time_of(backup) + later, "isReadOnly": read_only}
        | {"foundBytes": size, "sizeBytes": MIB, "isKnownDisk": False, "epoch": 1}
        for name, (later, size, read_only) in folders.items()
    ]
    return [volume["claim"] for volume in copies.choose(volumes, [backup]).kept]


# A folder has the seconds by which it is newer than the backup, its size, and if it is read-only.
NEWER, OLDER, CLONED, CONFIG = (5, MIB, False), (-5, MIB, False), (5, 4096, False), (5, MIB, True)


@pytest.mark.parametrize(
    ("folders", "kept"),
    [
        ({"db": OLDER, "files": OLDER}, []),
        ({"db": NEWER, "files": OLDER}, ["db", "files"]),
        ({"db": NEWER, "files": CLONED}, ["db"]),
        ({"db": CLONED, "files": OLDER}, []),
        ({"config": CONFIG, "files": OLDER}, ["config"]),
    ],
)
@pytest.mark.parametrize("command", [kit_keeps, node_replace_keeps])
def test_the_same_surviving_folders_are_kept_by_every_command(command, folders, kept):
    assert command(folders) == kept


@pytest.mark.parametrize(
    ("having", "taken"), [([0, 1, 2, 3], 1), ([0, 2, 3], 0), ([2, 3], 2), ([3], None)]
)
def test_a_file_comes_from_the_backup_of_another_projects_restore_last(having, taken, monkeypatch):
    points = [point(3, "TakenBack"), point(2, startedByRestoreOf=["shop"]), point(1), point(0)]

    def plan_from(_client, name, path, options, _console):
        if name not in [f"backup-{index}" for index in having]:
            raise one_file.NotInPoint("it lacks the file")
        return one_file.FileRestorePlan(options, name, path, one_file.CopyOut(path, b""))

    def chosen():
        return one_file.plan(None, "page", RestoreOptions("blog", at="now"), Person()).point

    monkeypatch.setattr(planning, "points_up_to", lambda *_: points)
    monkeypatch.setattr(one_file, "plan_from", plan_from)
    if taken is None:
        with pytest.raises(Failure, match="no good restore point"):
            chosen()
    else:
        assert chosen() == f"backup-{taken}"


@pytest.mark.parametrize(
    ("before", "after", "is_in_doubt"),
    [
        ((150, 150), (150, 20), False),  # A copy has left holes in a database's preallocated log.
        ((1000, 150), (870, 20), True),  # Files were removed beside a large sparse one.
        ((1000, 20), (20, 20), False),  # Only a sparse file was removed.
    ],
)
@pytest.mark.parametrize("command", [kit, schedule])
def test_holes_do_not_count_as_removed_files(command, before, after, is_in_doubt, monkeypatch):
    points = [
        point(index, length=length * MIB, sizeBytes=used * MIB)
        for index, (length, used) in enumerate((before, after))
    ]
    command(points, person := Person("backup-1"), monkeypatch)
    assert person.was_asked == is_in_doubt

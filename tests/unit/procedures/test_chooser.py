"""One table of cases, against every command that chooses a copy of lost data."""

import pytest

from edgek.client.backups import Access
from edgek.client.failure import Failure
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

    def __init__(self, answer=""):
        self.answer, self.can_ask, self.text, self.was_asked = answer, bool(answer), "", False

    def say(self, text):
        self.text += f"{text}\n"

    note = say

    def prompt(self, _question, choices):
        """Answer with the number of the line that names the wanted copy."""
        self.was_asked = True
        return next(number for number in choices if f"  {number}  {self.answer} " in self.text)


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
    monkeypatch.setattr(
        planning.projects, "plan_restore", lambda _c, _p, name, **_: dict.fromkeys(plan, name)
    )
    return planning._plan_at(None, RestoreOptions("blog", yes=yes), at, person)[plan[0]]


def node_replace(points, person, monkeypatch):
    volume = {"claim": "db", "changedAt": None, "foundBytes": None, "sizeBytes": MIB}
    choice = copies.choose_asking("blog", [volume], points, chooser.Asker(person, True))
    begun = []
    monkeypatch.setattr(backups.projects, "history", lambda *_: {"otherItems": points})
    monkeypatch.setattr(backups.projects, "begin_restore", lambda _, n, *a, **k: begun.append(n))
    monkeypatch.setattr(backups, "_plan", lambda _client, _project, name, *_: name)
    monkeypatch.setattr(backups, "_node_of_the_rest", lambda *_: "attic")
    backups.restore(None, "blog", ["db"], "attic", "", person, only_good=choice.is_last_good)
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
    source = Repository(None, Access("s"), None)
    source.points, source.contents = lambda: listing, contents.get
    return source


def kit(points, person, monkeypatch):
    monkeypatch.setattr(kit_point, "site_of", lambda _: "ours")
    choice = kit_point.choose(Kit("/repository", "s", "ours", {}), repository(points), None)
    return kit_point.past_doubts(choice, chooser.Asker(person, True)).backup.volumes[0]["snapshot"]


def schedule(points, person, _monkeypatch, namespace=None, claim=None):
    options = restore.Options(Access("s"), namespace=namespace)
    found = restore._read(repository(points), options, claim, chooser.Asker(person, True))
    return found.volumes[0]["snapshot"]


def one_namespace(*given):
    return schedule(*given, "blog")


def one_claim(*given):
    return schedule(*given, "blog", "blog/db")


COMMANDS = [project_restore, node_replace, kit, schedule, one_namespace, one_claim]


@pytest.mark.parametrize(("standings", "good"), CASES)
@pytest.mark.parametrize("command", COMMANDS)
def test_a_person_chooses_and_a_script_is_warned(command, standings, good, monkeypatch):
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
    usual, other = reversed(pair) if command is project_restore else pair
    assert command(points, script, monkeypatch) == usual
    (advice,) = (line for line in script.text.splitlines() if "run afterwards: edgek" in line)
    assert advice.endswith(other)
    assert " days old, 1 MiB" in script.text


@pytest.mark.parametrize(("standings", "good"), [*CASES, (["Good", "TakenBack"], 0)])
def test_volume_recover_lists_the_last_good_copy_first(standings, good):
    known = [
        known_copies.KnownCopy(kind="backup", name=str(n), node="", time=n, epoch=1, standing=s)
        for n, s in enumerate(standings)
    ]
    assert known_copies.ranked(known)[0] == known[-1 if good is None else good]


@pytest.mark.parametrize("command", [project_restore, node_replace])
def test_a_copy_that_was_taken_back_is_not_offered(command, monkeypatch):
    assert command([point(0), point(1, "TakenBack")], Person("unasked"), monkeypatch) == "backup-0"


def test_the_replica_of_data_in_use_is_a_question_only_for_now(monkeypatch):
    points, script = [point(0), point(1), point(2, store="replica")], Person()

    def chosen(person, **options):
        return project_restore(points, person, monkeypatch, plan=["doneRequest"], **options)

    assert chosen(Person("backup-1")) == "backup-1"
    assert chosen(Person("replica-2")) == chosen(script) == "replica-2"
    assert "edgek project restore blog backup-1" in script.text
    assert chosen(Person("backup-1"), yes=True) == "replica-2"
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
        return one_file.Plan(options, name, path, one_file.CopyOut(path, b""))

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
    command(points, script := Person(), monkeypatch)
    assert ("is in doubt" in script.text) == is_in_doubt

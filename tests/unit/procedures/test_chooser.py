"""Which point `edgek project restore --at` takes where a newer one may have the mistake too."""

from edgek.procedures.restore import planning
from edgek.procedures.restore.options import RestoreOptions

MIB = 1 << 20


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

"""Records who changed an object, so that every node can name the writers of a field.

An edit also stamps the register `by/<writer>`, which has no value. It is replicated with the edit
and shares its stamp. No version of edgek shows a register without a value, so it appears in no
document, diff or conflict. A write that changes nothing stamps nothing.

A writer's next edit stamps that register again, whatever it changes. So a person's edit also stamps
`edited/<register>`, and a person's creation `edited/`. These tell whose value lost in a merge.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextvars import ContextVar

from edgek.cluster.replication.registers import USER_REGISTERS, ObjectRecord, WriteStamp
from edgek.cluster.store.api import Author
from edgek.cluster.store.documents import is_user_object

CLIENT, FILE, CONTROLLER = "client/", "file/", "controller/"  # A writer's name begins with one.
GIT = f"{FILE}in "  # followed by a GitSource
# The writer of the commits that the current task makes.
WRITER: ContextVar[str] = ContextVar("writer", default="")

NAMES_MAX = 32  # for one object. Registers are never removed, so further writers have no name.
NAME_CHARS_MAX = 100
_BY = "by/"
EDITED = "edited/"
_PROGRAMS = (f"{CLIENT}system:", GIT)  # service accounts and GitSources


def is_person(writer: str) -> bool:
    return writer.startswith((CLIENT, FILE)) and not writer.startswith(_PROGRAMS)


def edit_marks(writer: str, changed: Iterable[str]) -> dict[str, None]:
    """Return the registers that mark the `changed` ones as edited, if the writer is a person."""
    return {EDITED + name: None for name in changed if is_person(writer) and _is_stated(name)}


def is_by_person(record: ObjectRecord, register: str, stamp: WriteStamp) -> bool:
    """Return whether a person wrote that version. Older members stamp only `by/`."""
    return _is_stated(register) and any(
        version.stamp == stamp
        for name, mark in record.registers.items()
        if name.startswith(EDITED) or (name.startswith(_BY) and is_person(name[len(_BY) :]))
        for version in mark.versions()
    )


def client_edits(record: ObjectRecord) -> list[WriteStamp]:
    """Return the last edit of each client."""
    return [it.stamp for name, it in record.registers.items() if name.startswith(_BY + CLIENT)]


def _is_stated(register: str) -> bool:
    """Return whether people state its value. edgek and kubectl add annotations to their writes."""
    head, _, name = register.partition("/")
    is_added = name.partition("/")[0].endswith(("edgek.dev", "kubectl.kubernetes.io"))
    return register.startswith(USER_REGISTERS) and not (head == "annotations" and is_added)


def register_for(
    writer: str, kind: str, record: ObjectRecord, changed: Iterable[str]
) -> str | None:
    """Return the register that a write of the `changed` registers also stamps, if any.

    A controller's routine work is not recorded: only its changes to the spec of a user's object,
    and to an object that somebody else has edited.
    """
    edits = [n for n in changed if n.startswith(USER_REGISTERS) or n == "deletion"]
    if not writer or not edits:
        return None
    names = [name for name in record.registers if name.startswith(_BY)]
    if writer.startswith(CONTROLLER) and not names:
        of_spec = "spec" in edits or "scale" in edits
        if not (of_spec and is_user_object(kind, record.value("spec"))):
            return None
    name = _BY + writer[:NAME_CHARS_MAX]
    if name in names or len(names) < NAMES_MAX:
        return name
    return f"{_BY}{writer.partition('/')[0]}/"


def is_edit(kind: str, delta: ObjectRecord) -> bool:
    """Return whether a client or a file made that change, or it sets a user's object's spec."""
    if any(name.startswith((_BY + CLIENT, _BY + FILE)) for name in delta.registers):
        return True
    return "spec" in delta.registers and is_user_object(kind, delta.value("spec"))


def author_of(old: ObjectRecord, new: ObjectRecord) -> Author | None:
    """Return the newest write that `new` shows and `old` does not."""
    before = old.registers
    changed = {
        name: register.stamp
        for name, register in new.registers.items()
        if name not in before or before[name].stamp != register.stamp
    }
    edits = [stamp for name, stamp in changed.items() if name.startswith(USER_REGISTERS)]
    stamp = max(edits or changed.values(), default=None)
    if stamp is None:
        return None
    name = next((n for n, s in changed.items() if s == stamp and n.startswith(_BY)), _BY)
    return Author(stamp.wall_ms / 1000, stamp.node, name[len(_BY) :], bool(edits))

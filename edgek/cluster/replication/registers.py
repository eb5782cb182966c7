"""Records and tombstones. A record is an object's registers, each with a timestamp and causality.

This module defines their structure and encoding, and how a local write changes a register. The
mapping from Kubernetes fields to registers is in `store/documents.py`.

A register has a name ("spec", "scale", "labels/<k>", "annotations/<k>", "finalizers/<f>",
"deletion", "allocation/<path>", "binding", "status", "applied", "created"), a value (None records a
removal) and a stamp, which is the HLC timestamp and dot of the write that set it. All registers of
one write share one stamp. `replaced` is the causal context: the highest dot that the register has
seen from each *other* origin. Earlier dots of the value's own origin are implied, because an origin
writes sequentially. `losers` are concurrent values that `merge.py` ranked lower. A later write
replaces them all, and moves people's edits among them to the register LOST (`edits/lost_edits.py`).

The encoding is JSON with a shared table of stamps: {"uid", "n", "born", "gen": {origin: count},
"marks": [[wall_ms, counter, node, epoch, seq]], "regs": {name: [value, stamp index, replaced?,
losers?]}}. A log entry may end in "whole": true, which older versions of edgek ignore. The row of
LOST stands beside "regs", under "lost", so that 2026.12.6 ignores it too.

Source: dotted version vector sets (Almeida, Baquero, Gonçalves, Preguiça 2014), riak_dt.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import orjson

from edgek.cluster.replication.hlc import Stamp
from edgek.util.classes import frozen

Vector = Mapping[str, int]  # origin ("node.epoch") -> highest seq
NOTHING: Vector = {}
SUSPECTS = b'"suspects":'  # appears in every encoded record that has flags
LOST = "lost"
HAS_LOST = b'"lost":[{'  # appears in every encoded record that has that register
_UID, _WHOLE = b'{"uid":"', b',"whole":true}'


class WriteStamp(NamedTuple):
    """Identifies the write that set a value. It sorts by HLC, then node, which ranks siblings.

    `seq` 0 is provisional: an in-memory status gets its dot when a commit writes it to the log."""

    wall_ms: int
    counter: int
    node: str
    epoch: int
    seq: int

    @property
    def origin(self) -> str:
        return f"{self.node}.{self.epoch}"

    @property
    def dot(self) -> tuple[str, int, int]:
        return self[2:]

    @property
    def hlc(self) -> Stamp:
        return Stamp(self.wall_ms, self.counter)


NO_STAMP = WriteStamp(0, 0, "", 0, 0)  # of what no write has set; every vector covers it


class Version(NamedTuple):
    """A value and the write that set it."""

    value: Any
    stamp: WriteStamp


class Register(NamedTuple):
    value: Any
    stamp: WriteStamp
    replaced: Vector = NOTHING
    losers: tuple[Version, ...] = ()

    def versions(self) -> tuple[Version, ...]:
        """The shown value first, then its concurrent siblings."""
        return (Version(self.value, self.stamp), *self.losers)


@frozen
class ObjectRecord:
    """One incarnation of one object, or a delta that holds the registers one write changed.

    `generations` counts by origin, and its sum is metadata.generation. `suspects` are stamps that a
    node flagged as far in the future, and they rank below trusted siblings. A flag is a replicated
    write, so all nodes rank alike. It may arrive before the write that it flags."""

    uid: str
    n: int
    born: str  # creationTimestamp as on the wire; the earlier one wins a merge
    generations: Vector
    registers: Mapping[str, Register]
    suspects: frozenset[WriteStamp] = frozenset()

    @property
    def generation(self) -> int:
        return sum(self.generations.values())

    def value(self, name: str) -> Any:
        register = self.registers.get(name)
        return None if register is None else register.value


@frozen
class Tombstone:
    """Records that an incarnation is permanently deleted. `seen` holds the writes that the deletion
    had seen (`creations.py`), sorted by origin. It is empty for controllers' objects.
    `dismissed` holds the lost edits that a person has given up. Older versions ignore it."""

    uid: str
    n: int
    stamp: WriteStamp
    at_ms: int
    seen: Vector = NOTHING
    dismissed: Vector = NOTHING


State = ObjectRecord | Tombstone


@frozen
class Conflict:
    """A user's value that lost to a concurrent one, and the value that is in effect."""

    register: str
    kept: Version
    lost: Version
    is_earlier: bool = False  # The register has been written since the value lost.


USER_REGISTERS = ("spec", "scale", "labels/", "annotations/")  # users are shown their conflicts
# As in `api/workload.py`. Each node of a workload may write it at once, and any value will do.
_GOOD_IMAGES = "annotations/record.edgek.dev/images-"


def conflicts(record: ObjectRecord) -> tuple[Conflict, ...]:
    """The conflicts that users are shown, sorted by register."""
    return tuple(
        Conflict(name, Version(r.value, r.stamp), lost)
        for name, r in sorted(record.registers.items())
        if r.losers and name.startswith(USER_REGISTERS) and not name.startswith(_GOOD_IMAGES)
        for lost in r.losers
        if lost.value != r.value  # both sides wrote the same: nothing was lost
    )


def seen(register: Register) -> dict[str, int]:
    """Every dot this register has seen: its context and its own versions."""
    out = dict(register.replaced)
    for _, stamp in register.versions():
        origin = stamp.origin
        if stamp.seq > out.get(origin, 0):  # a provisional value has no dot to be seen
            out[origin] = stamp.seq
    return out


def overwrite(old: Register | None, value: Any, stamp: WriteStamp) -> Register:
    """The register after a local write that has seen `old`."""
    if old is None:
        return Register(value, stamp)
    m = old.stamp
    if not old.replaced and not old.losers and m.epoch == stamp.epoch and m.node == stamp.node:
        return Register(value, stamp)
    replaced = seen(old)
    replaced.pop(stamp.origin, None)
    return Register(value, stamp, replaced)


def write(
    record: ObjectRecord, values: Mapping[str, Any], stamp: WriteStamp, *, raise_generation: bool
) -> tuple[ObjectRecord, ObjectRecord]:
    """Set registers by one write. Returns the new record and the delta (what the write changed)."""
    changed = {n: overwrite(record.registers.get(n), v, stamp) for n, v in values.items()}
    generations = record.generations
    if raise_generation:
        origin = stamp.origin
        generations = {**generations, origin: generations.get(origin, 0) + 1}
    delta = ObjectRecord(record.uid, record.n, record.born, generations, changed)
    registers = {**record.registers, **changed}
    suspects = record.suspects
    if suspects:  # flags of versions that this write replaced are forgotten
        suspects -= live_stamps(record.registers) - live_stamps(registers)
    return ObjectRecord(record.uid, record.n, record.born, generations, registers, suspects), delta


def live_stamps(registers: Mapping[str, Register]) -> set[WriteStamp]:
    return {m for r in registers.values() for _, m in r.versions()}


def replaced_stamp(record: ObjectRecord, names: Iterable[str]) -> Stamp:
    """The highest stamp that a write of those registers would replace."""
    registers = record.registers
    top = (0, 0)
    for name in names:
        r = registers.get(name)
        if r is not None and r.stamp[:2] > top:
            top = r.stamp[:2]
    return Stamp(*top)


# --- bytes -----------------------------------------------------------------------------------


def encode(state: State) -> bytes:
    """A record, a delta or a tombstone as JSON."""
    if isinstance(state, Tombstone):
        dead = {"uid": state.uid, "n": state.n, "dead": tuple(state.stamp), "at": state.at_ms}
        if state.dismissed:
            dead["dismissed"] = state.dismissed
        return _fitted({**dead, "seen": state.seen} if state.seen else dead)
    index: dict[WriteStamp, int] = {}
    regs: dict[str, list[Any]] = {}
    same, at = None, 0  # registers of one write share one WriteStamp object
    for name, (value, stamp, replaced, losers) in state.registers.items():
        if stamp is not same:
            same, at = stamp, index.setdefault(stamp, len(index))
        row: list[Any] = [value, at]
        if replaced or losers:
            row.append(replaced)
        if losers:
            row.append([[v, index.setdefault(m, len(index))] for v, m in losers])
        regs[name] = row
    doc = {
        "uid": state.uid,
        "n": state.n,
        "born": state.born,
        "gen": state.generations,
        "marks": [(*m,) for m in index],
        "regs": regs,
    }
    if LOST in regs:
        doc[LOST] = regs.pop(LOST)
    if state.suspects:
        doc["suspects"] = [tuple(m) for m in sorted(state.suspects)]
    return _fitted(doc)


def encode_whole(record: ObjectRecord) -> bytes:
    """Encode a whole object as a log entry, so a node that missed its creation shows it."""
    return encode(record)[:-1] + _WHOLE


def is_whole(data: bytes) -> bool:
    """Whether these bytes are `encode_whole`'s."""
    return data.endswith(_WHOLE)


def uid_of(data: bytes) -> bytes:
    """Read the uid at the start of an encoded state, without decoding the rest."""
    return data[len(_UID) : data.find(b'"', len(_UID))]


def _fitted(doc: Mapping[str, Any]) -> bytes:
    """Encode JSON into bytes of the exact size. orjson's result keeps its whole buffer of at least
    4 kB, and a commit holds thousands of these until it is on disk."""
    return memoryview(orjson.dumps(doc)).tobytes()


def decode(data: bytes | memoryview) -> State:
    """The reverse of `encode`. Raises ValueError for invalid data."""
    doc = orjson.loads(data)
    if "dead" in doc:
        dead = WriteStamp(*doc["dead"])
        vectors = doc.get("seen", NOTHING), doc.get("dismissed", NOTHING)
        return Tombstone(doc["uid"], doc["n"], dead, doc["at"], *vectors)
    stamps = [WriteStamp._make(m) for m in doc["marks"]]
    regs: dict[str, Register] = {}
    if LOST in doc:
        doc["regs"][LOST] = doc[LOST]
    for name, row in doc["regs"].items():
        if len(row) == 2:
            regs[name] = Register(row[0], stamps[row[1]])
        else:
            losers = tuple(Version(v, stamps[i]) for v, i in row[3]) if len(row) > 3 else ()
            regs[name] = Register(row[0], stamps[row[1]], row[2], losers)
    suspects = frozenset(WriteStamp._make(m) for m in doc.get("suspects", ()))
    return ObjectRecord(doc["uid"], doc["n"], doc["born"], doc["gen"], regs, suspects)


def decode_record(data: bytes | memoryview) -> ObjectRecord:
    state = decode(data)
    if not isinstance(state, ObjectRecord):
        raise ValueError("decode record: expected a record, found a tombstone")
    return state

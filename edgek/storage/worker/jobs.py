"""The table of the worker's jobs. The agent describes a job by calling its entry, so that mypy
checks the arguments and the answer against the function that the worker will run.

Arguments and answers travel as JSON. A job's module is imported only when the job runs, which keeps
this code out of the agent's memory.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from importlib import import_module
from typing import TYPE_CHECKING, Any, Concatenate, NamedTuple

from edgek.storage.worker.wire import Failed, Wire


class _Unloaded:
    """A module of the worker that is imported when one of its functions is called."""

    def __init__(self, name: str) -> None:
        self._name = f"edgek.storage.worker.{name}"

    def __getattr__(self, function: str) -> Callable[..., Any]:
        def call(*positional: Any, **named: Any) -> Any:
            return getattr(import_module(self._name), function)(*positional, **named)

        return call


if TYPE_CHECKING:
    from edgek.storage.worker.folders import (
        content_check,
        contents,
        differences,
        draft,
        fetched,
        in_place,
        open_files,
        renaming,
        rewind,
        sub_folders,
        survey,
    )
    from edgek.storage.worker.transfer import (
        damage,
        digests,
        receiver,
        repairs,
        sender,
        skipped,
        stored,
    )
else:
    content_check = _Unloaded("folders.content_check")
    contents = _Unloaded("folders.contents")
    differences = _Unloaded("folders.differences")
    draft = _Unloaded("folders.draft")
    fetched = _Unloaded("folders.fetched")
    in_place = _Unloaded("folders.in_place")
    open_files = _Unloaded("folders.open_files")
    renaming = _Unloaded("folders.renaming")
    rewind = _Unloaded("folders.rewind")
    sub_folders = _Unloaded("folders.sub_folders")
    survey = _Unloaded("folders.survey")
    digests = _Unloaded("transfer.digests")
    damage = _Unloaded("transfer.damage")
    receiver = _Unloaded("transfer.receiver")
    repairs = _Unloaded("transfer.repairs")
    sender = _Unloaded("transfer.sender")
    skipped = _Unloaded("transfer.skipped")
    stored = _Unloaded("transfer.stored")


class Kind(Enum):
    QUERY = auto()  # It answers in JSON on stdout.
    CHANGE = auto()  # It answers only with its exit code.
    STREAM = auto()  # Its function gets the `Wire` as its first argument.


class Call[R](NamedTuple):
    """A job with its arguments. R is the type of its answer."""

    name: str
    arguments: dict[str, Any]


class Job[**P, R]:
    """An entry of the table. A job that `confines` calls `host.confine`, and so needs a mount
    namespace of its own."""

    def __init__(self, name: str, kind: Kind, function: Callable[..., R], confines: bool) -> None:
        self.name = name
        self.kind = kind
        self.function = function
        self.confines = confines
        _BY_NAME[name] = self

    def __call__(self, *positional: P.args, **arguments: P.kwargs) -> Call[R]:
        assert not positional, "a job's arguments are passed by name"
        return Call(self.name, arguments)


_BY_NAME: dict[str, Job[..., Any]] = {}


def named(name: str) -> Job[..., Any]:
    """Return the table's entry. Raises Failed if it has none."""
    if name not in _BY_NAME:
        hint = "if edgek was just upgraded, restart its agent"
        raise Failed(f"the worker has no job {name!r}", hint)
    return _BY_NAME[name]


def _query[**P, R](name: str, function: Callable[P, R], *, confines: bool = False) -> Job[P, R]:
    return Job(name, Kind.QUERY, function, confines)


def _change[**P](name: str, function: Callable[P, None], *, confines: bool = False) -> Job[P, None]:
    return Job(name, Kind.CHANGE, function, confines)


def _stream[**P](name: str, function: Callable[Concatenate[Wire, P], None]) -> Job[P, None]:
    return Job(name, Kind.STREAM, function, confines=True)


# Transfers
SEND = _stream("send", sender.send)
RECEIVE = _stream("receive", receiver.receive)

# Stored copies
ACTIVATE = _change("activate", stored.activate)
DUPLICATE = _change("duplicate", stored.duplicate)
RELOCATE = _change("relocate", stored.relocate)
DISCARD = _change("discard", stored.discard)
REMOVE = _change("remove", stored.remove)
KEEP = _change("keep", fetched.keep, confines=True)

# Checks and repairs
DAMAGE = _query("damage", damage.compare)
CHECK_TO_RESTORE = _query("check_to_restore", content_check.before_restore)
CHECK_CONTENTS = _query("check_contents", content_check.check_all, confines=True)
COMPLETE_DIGESTS = _query("complete_digests", digests.complete_log)
PRESENT = _query("present", damage.present)
MEND_DIRECTORIES = _query("mend_directories", repairs.mend_directories)
REFETCH = _change("refetch", repairs.refetch)
DIGESTS = _query("digests", contents.digests)
COMPARE_DIGESTS = _query("compare_digests", contents.compare, confines=True)

# Restore points
SNAPSHOT_COST = _query("snapshot_cost", survey.snapshot_cost, confines=True)
SURVEY = _query("survey", survey.survey, confines=True)
REWIND = _stream("rewind", rewind.rewind)
SUB_FOLDERS = _query("sub_folders", sub_folders.measure)
UNPORTABLE = _query("unportable", skipped.unportable, confines=True)

# Host folders
FIND = _query("find", differences.find)
UNTOUCHED = _query("untouched", differences.untouched)
DIFFERING = _query("differing", differences.differing)
LOSING_METADATA = _query("losing_metadata", differences.losing_metadata)
COMPARE = _query("compare", differences.compare)
OPEN_FILES = _query("open_files", open_files.find)
CHECK = _change("check", in_place.check)
PUT = _change("put", in_place.put, confines=True)
MAKE_DRAFT = _change("make_draft", draft.make, confines=True)
PUT_DRAFT = _change("put_draft", draft.put, confines=True)
TRASH_FOLDER = _query("trash_folder", renaming.trash_folder)
INTO_FOLDER = _query("into_folder", renaming.into_folder)
FORGET_RENAMED = _change("forget_renamed", renaming.forget)

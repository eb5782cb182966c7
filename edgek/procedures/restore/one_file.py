"""`edgek project restore --file`: puts a file or a folder back, or writes it elsewhere."""

from __future__ import annotations

import os
import posixpath
import shlex
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.answers.projects import Point, PointClaim, PointContents
from edgek.api.document import Doc
from edgek.api.stored import project_record
from edgek.client.console import Console, require_consent, say_lines
from edgek.client.failure import INTERRUPTED, Failure, escaped
from edgek.client.http import Client
from edgek.client.routes import damage, projects
from edgek.client.routes.file_sessions import is_local, session_at
from edgek.procedures import chooser, local_time
from edgek.procedures.restore import choice, planning
from edgek.procedures.restore.options import RestoreOptions
from edgek.projects.compose.names import dns_name
from edgek.storage.attributed_files import WithUserAttributes
from edgek.storage.files.lookup import located
from edgek.storage.files.records import Records
from edgek.storage.point_files import DISPLACED_MAX, quoted, unquoted
from edgek.storage.trees.by_descriptor import opened, remove_tree
from edgek.storage.trees.errors import Refused
from edgek.storage.worker.folders.differences import listed
from edgek.util.humanize import binary_size, counted


class NotInPoint(Failure):
    """The point lacks the path."""


class PathInPoint(NamedTuple):
    """A path in one claim of a point."""

    project: str
    point: str
    claim: PointClaim
    path: str

    def url(self, verb: str) -> str:
        """Return the address of the agent's route that reads it."""
        time = str(self.claim["time"] or "")
        return projects.url(self.project, "points", self.point, verb, time=time, **self.query())

    def put_url(self) -> str:
        """Return the address of the route that writes it into the claim's volume."""
        return projects.url(self.project, "put", **self.query())

    def query(self) -> dict[str, str]:
        """Return the parameters that name it."""
        return {"claim": self.claim["name"], "quotedPath": quoted(self.path)}

    def title(self, path: str = "") -> str:
        """Return how the owner knows it, or another path of its claim."""
        path = path or self.path
        if self.claim["place"]:
            return posixpath.normpath(posixpath.join(self.claim["place"], path))
        return f"{self.claim['name']}:{path}"


class PutBack(NamedTuple):
    """A path of a claim is replaced."""

    source: PathInPoint
    found: Doc  # its size in the point
    mounts: list[Doc]  # the files below it that a service mounts by name

    def restarts(self) -> list[str]:
        return list(dict.fromkeys(mount["restart"] for mount in self.mounts))


class CopyOut(NamedTuple):
    """A file or a folder is written to a new path on this machine."""

    path: str
    content: PathInPoint | bytes
    size: int = 0


class ReplaceOwnFile(NamedTuple):
    """A Compose or env file is written into the project's folder."""

    path: str
    content: bytes
    kept: str  # the new name of the present file, or "" if there is none
    is_equal: bool = False  # The present file has this content already.


class FileRestorePlan(NamedTuple):
    options: RestoreOptions
    point: str
    what: str  # the file and the point's time, for a person
    step: PutBack | CopyOut | ReplaceOwnFile
    follows_emptying: bool = False

    def lines(self) -> Iterator[str]:
        step = self.step
        if isinstance(step, PutBack):
            yield f"This puts back {self.what}, while {self.options.project} keeps running."
            yield "What it replaces is kept, and files that were added since then stay."
            for mount in step.mounts:
                yield (
                    f"{mount['service']} mounts {step.source.title(mount['path'])} by name, so it "
                    "reads and writes the present file until you restart it."
                )
        elif isinstance(step, ReplaceOwnFile) and step.is_equal:
            yield f"{self.what} equals the present one, so nothing is changed."
        elif isinstance(step, ReplaceOwnFile):
            keeps = f" The present one is kept beside it as {step.kept}." if step.kept else ""
            yield f"This writes {self.what} to {step.path}.{keeps}"
        elif self.options.dry_run:  # A copy needs no consent.
            yield f"This writes {self.what} to {step.path}."

    def document(self) -> Doc:
        step = self.step
        about = {"project": self.options.project, "point": self.point}
        if isinstance(step, PutBack):
            return {**about, "written": step.source.title(), "restartCommands": step.restarts()}
        if isinstance(step, CopyOut):
            return {**about, "written": step.path}
        kept = step.kept and posixpath.join(posixpath.dirname(step.path), step.kept)
        return {**about, "written": step.path, "kept": kept}


@contextmanager
def _refusal_as_failure() -> Iterator[None]:
    try:
        yield
    except Refused as refused:
        raise Failure(escaped(str(refused))) from None


@_refusal_as_failure()
def plan(client: Client, path: str, options: RestoreOptions, console: Console) -> FileRestorePlan:
    """Find a path in the point, and check that it can be written. For a time, that is the newest
    good point which has the path. Raises Failure."""
    if options.at is None:
        return plan_from(client, planning.point_name(client, options), path, options, console)
    fitting = planning.points_up_to(client, options.project, options.at, console)
    flawed = [point for point in fitting if not chooser.is_good(point)]
    for point in chooser.for_one_file(fitting):
        try:
            found = plan_from(client, point["name"], path, options, console)
        except Failure as failure:
            if not _is_passed_over(point, failure):
                raise
            say_lines(console, [f"{point['name']} is passed over: {failure.message}."])
        else:
            others = planning.instead_of_replica(point, fitting, options.at)
            if other := _first_having(client, others, path, options, console):
                point = planning.past_replica(point, other, options, console)
            if point is other:
                found = plan_from(client, point["name"], path, options, console)
            incidental = [it for it in fitting if "startedByRestoreOf" in it and it not in flawed]
            passed = flawed if point in incidental else [*flawed, *incidental]
            say_lines(console, choice.passed_over_lines(passed, point))
            return found._replace(
                follows_emptying=any(it["standing"] == "Doubtful" for it in flawed)
            )
    say_lines(console, choice.passed_over_lines(flawed, None))
    hint = f"check the path, or name a point from `edgek project history {options.project}`"
    raise Failure(f"no good restore point up to that time has {path}", hint)


def _first_having(
    client: Client, points: list[Point], path: str, options: RestoreOptions, console: Console
) -> Point | None:
    """Return the best of the points that has the path, be it damaged there."""
    for point in sorted(points, key=lambda it: "startedByRestoreOf" in it):
        try:
            plan_from(client, point["name"], path, options._replace(dry_run=True), console)
        except Failure as failure:
            if _is_passed_over(point, failure):
                continue
        return point
    return None


def _is_passed_over(point: Point, failure: Failure) -> bool:
    is_away = point["problem"] and failure.reason in ("NotFound", "ServiceUnavailable")
    return bool(is_away) or isinstance(failure, NotInPoint)


def plan_from(
    client: Client, point: str, path: str, options: RestoreOptions, console: Console
) -> FileRestorePlan:
    about = projects.point_contents(client, options.project, point)
    record = project_record.decode(about["record"]) if about["record"] else None
    homes = list(filter(None, (about["folder"], record.folder if record else "")))
    paths = _meanings(path, homes)
    for name in (posixpath.relpath(each, home) for each in paths for home in homes or ["/"]):
        if record and name in record.files:
            step = _plan_own_file(client, about, name, record.files[name], options.to)
            return FileRestorePlan(
                options, point, f"{name} of {local_time.show(about['takenAt'])}", step
            )
    source = PathInPoint(
        options.project, point, *_locate(options.project, about["claims"], path, paths)
    )
    return _plan_data(client, source, about["takenAt"], options, console)


@_refusal_as_failure()
def run(plan: FileRestorePlan, console: Console) -> Doc:
    """Ask unless it is only a copy, write, and return the result. Raises Failure."""
    step = plan.step
    if isinstance(step, CopyOut):
        _copy_out(step, console)
        say_lines(console, [f"{plan.what} is in {step.path}."])
        return plan.document()
    if isinstance(step, ReplaceOwnFile) and step.is_equal:
        return {**plan.document(), "isEqual": True}
    require_consent(console, yes=plan.options.yes)
    if isinstance(step, ReplaceOwnFile):
        _replace_own_file(step)
        say_lines(console, [f"{step.path} is back. To use it, run there: edgek compose up -d"])
        return plan.document()
    done = _relay(step.source, step.found, console)
    is_equal = bool(done["unchanged"]) and not (done["added"] or done["replaced"])
    if is_equal:
        say_lines(console, [f"{plan.what} equals the present one, so no file was changed."])
    else:
        say_lines(console, _result_lines(step.source, plan.what, done, step.restarts()))
    for entry in done.get("trashedEarlier", ()):
        say_lines(console, [f"What an earlier restore replaced is now in the trash, as {entry}."])
    if plan.follows_emptying:
        dismiss = f"edgek project dismiss {plan.options.project}"
        say_lines(console, [f"If all the removed files are back now, run: {dismiss}"])
    counts = {key: done[key] for key in ("added", "replaced", "unchanged")} | {"isEqual": is_equal}
    kept = done["kept"] and step.source.title(done["kept"])
    return {**plan.document(), "kept": kept, "trashEntry": done.get("trashed", ""), **counts}


def _meanings(text: str, homes: list[str]) -> list[str]:
    """Return the absolute paths that a text may mean, the likeliest first. A relative one begins
    in the current folder if that is in the project's, and otherwise in the project's."""
    if not is_local(text):
        return []
    here = os.getcwd()
    is_inside = any(PurePosixPath(here).is_relative_to(home) for home in homes)
    starts = [here] if is_inside else [*homes, here] if homes else [here, "/"]
    return [posixpath.normpath(posixpath.join(start, text)) for start in starts]


def _locate(
    project: str, claims: list[PointClaim], text: str, paths: list[str]
) -> tuple[PointClaim, str]:
    """Return the claim that has a path, and the path in it. Raises Failure."""
    volume, _, inside = text.partition(":")
    for claim in () if paths else claims:
        if claim["name"] in (dns_name(volume), dns_name(volume).removeprefix(f"{project}-")):
            return claim, inside.strip("/") or claim["only"] or "."
    folders = [(folder, claim) for claim in claims for folder in claim["folders"]]
    # A claim names the folder that a link such as ./data leads to.
    for path in map(PurePosixPath, (*paths, *map(os.path.realpath, paths))):
        for folder, claim in sorted(folders, key=lambda pair: -len(pair[0])):
            if path.is_relative_to(folder):
                return claim, claim["only"] or str(path.relative_to(folder))
    known = ", ".join(
        claim["folders"][0] if claim["folders"] else f"{claim['name']}:" for claim in claims
    )
    raise Failure(
        f"{text} is neither in the data of {project}, nor among that point's Compose and env files",
        f"name a path in one of these: {known}; only an administrator gets the Compose files",
    )


# --- a file of a claim ---------------------------------------------------------------------------


def _plan_data(
    client: Client, source: PathInPoint, taken_at: str, options: RestoreOptions, console: Console
) -> FileRestorePlan:
    find = partial(_find_in_point, client, source)
    found = damage.asking(client, console, find, dry_run=options.dry_run)
    # Only the files at the real path are checked for damage. A link may also lead elsewhere by now.
    real = source._replace(path=unquoted(found.get("leadsTo", "")) or source.path)
    if posixpath.normpath(real.path) != posixpath.normpath(source.path):
        find = partial(_find_in_point, client, real)
        found = damage.asking(client, console, find, dry_run=options.dry_run)
    step: PutBack | CopyOut
    if options.to is None:
        if real.title() != source.title():
            say_lines(console, [f"In that point, {source.title()} leads to {real.title()}."])
        source, step = real, _plan_put_back(real, found)
    else:
        if found["journal"]:
            say_lines(console, [f"Warning: {_needs(source, found)}. Fetch that file too."])
        name = PurePosixPath(source.claim["place"] or source.claim["name"], source.path).name
        step = CopyOut(_new_path(options.to, name), real, found["size"])
    return FileRestorePlan(
        options, source.point, f"{source.title()} of {local_time.show(taken_at)}", step
    )


def _plan_put_back(source: PathInPoint, found: Doc) -> PutBack:
    """Raises Failure unless the path can be replaced."""
    if found["journal"]:
        hint = "restore the whole project, or add --to DIR and fetch both files"
        raise Failure(f"nothing was changed: {_needs(source, found)}", hint)
    with session_at(source.put_url(), onlyChecks=True) as checking:
        checked = checking.receive()
    _require_room(found, checked["freeBytes"])
    return PutBack(source, found, checked["fileMounts"])


def _find_in_point(client: Client, source: PathInPoint) -> Doc:
    """Return the path's size and journal in the point. Raises Failure if it lacks the path."""
    if source.claim["time"] is not None:
        found = client.get(source.url("has"))
        if found["exists"]:
            return found
    command = (
        f"edgek project restore {source.project} --at now --file {shlex.quote(source.title())}"
    )
    hint = f"to take the newest point that has it, run: {command}"
    raise NotInPoint(f"that point does not have {source.title()}", hint)


def _download(source: PathInPoint, size: int, directory: int, name: str, console: Console) -> None:
    umask = os.umask(0o077)
    os.umask(umask)
    with session_at(source.url("read")) as records:
        records.receive()  # The agent first fetches what is in a backup.
        with console.bar("Copying", size) as bar:
            records.on_data = bar.advance
            receiver = WithUserAttributes(records, in_volume=False, umask=umask)
            receiver.receive(directory, name, source.title(), "")
    if lost := list(receiver.lost):
        say_lines(console, [_lost_line(lost[:DISPLACED_MAX], len(lost))])


def _lost_line(first: list[str], count: int) -> str:
    names = listed({"first": first, "count": count})
    return f"These lack an ACL or attributes that they had: {names}."


def _relay(source: PathInPoint, found: Doc, console: Console) -> Doc:
    """Pass the files from the point's node to the volume's, and return what that has done."""
    kept = ""  # It is set once a folder may be partly back.
    try:
        with session_at(source.url("read")) as reading:
            is_folder = reading.receive()["isFolder"]
            with session_at(source.put_url(), onlyChecks=False, mayTrash=True) as writing:
                checked = writing.receive()
                _require_room(found, checked["freeBytes"])
                kept = checked["kept"] if is_folder else ""
                with console.bar("Copying", found["size"]) as bar:
                    reading.on_data = bar.advance
                    _pass_tree(reading, writing)
                    return writing.receive()
    except (Failure, Refused, OSError, KeyboardInterrupt) as error:
        if not kept:
            raise
        is_interrupted = isinstance(error, KeyboardInterrupt)
        why = error.message if isinstance(error, Failure) else str(error) or "interrupted"
        raise Failure(
            f"{source.title()} may be only partly back: {why}",
            f"run this again to finish; files replaced so far are kept in {source.title(kept)}",
            code=INTERRUPTED if is_interrupted else 1,
        ) from None


def _require_room(found: Doc, free: int) -> None:
    size = found["roomBytes"]
    if size > free:
        message = f"it needs {binary_size(size)}, and its disk has {binary_size(free)} free"
        raise Failure(f"nothing was changed: {message}", "make room, or add --to DIR")


def _needs(source: PathInPoint, found: Doc) -> str:
    """Say that a database of the point is incomplete without its journal."""
    return f"{source.title()} is a database, and the point has a part of it in {found['journal']}"


def _pass_tree(reading: Records, writing: Records) -> None:
    for record in reading.until("done"):
        if record["op"] != "skipped":
            writing.send(**record)
        if record["op"] == "file":
            for data in reading.receive_data():
                writing.send_data(data)
            writing.send("end")
    writing.flush()


def _result_lines(source: PathInPoint, what: str, done: Doc, restarts: list[str]) -> Iterator[str]:
    counts = f"{counted(done['added'], 'file')} added, {done['replaced']} replaced"
    yield f"{what} is back: {counts}, {done['unchanged']} unchanged."
    for path in done.get("displaced", ()):
        yield f"{source.title(path)} had become another kind of file, and was replaced as a whole."
    if lost := [source.title(path) for path in done.get("lostMetadata", ())]:
        yield _lost_line(lost, done["lostCount"])
    if entry := done.get("trashed"):
        yield f"What it replaced is kept in the trash, as {entry}."
        claim = f"{source.project}/replaced"
        yield f"To read that with `edgek volume cp`, run: edgek volume adopt {entry} --as {claim}"
        yield f"To remove it, run: edgek volume purge {entry}"
    if done["kept"]:
        yield f"What it replaced is kept in {source.title(done['kept'])}."
    if done["kept"] and not source.claim["only"]:
        kept = f"{source.project}/{source.claim['name']}:{done['kept']}"
        yield "The project's services can read it there."
        yield f"To copy that out, run: edgek volume cp {shlex.quote(kept)} replaced"
        yield f"To remove it, run: edgek volume rm -r {shlex.quote(kept)}"
    if restarts and (done["added"] or done["replaced"]):
        yield from (f"To make the service use it, run: {restart}" for restart in restarts)
    elif done["replaced"]:
        yield "A service that has already read a replaced file may need a restart."


# --- a Compose or env file -----------------------------------------------------------------------


def _plan_own_file(
    client: Client, about: PointContents, name: str, content: bytes, to: str | None
) -> CopyOut | ReplaceOwnFile:
    if to is not None:
        return CopyOut(_new_path(to, posixpath.basename(name)), content)
    if client.remote or not about["folder"] or not about["isHome"]:
        hint = "run this on the project's host, or add --to DIR"
        raise Failure("the project's folder is not on this machine", hint)
    path = posixpath.join(about["folder"], name)
    kept = f"{posixpath.basename(path)}.replaced-{time.strftime('%Y%m%d-%H%M%S')}"
    with _folder(posixpath.dirname(path)) as directory:
        if not _present_file(directory, path):
            return ReplaceOwnFile(path, content, "")
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        with (
            suppress(PermissionError),
            opened(posixpath.basename(path), flags, directory) as fd,
        ):
            if os.read(fd, len(content) + 1) == content:
                return ReplaceOwnFile(path, content, "", is_equal=True)
        return ReplaceOwnFile(path, content, kept)


def _replace_own_file(step: ReplaceOwnFile) -> None:
    parent, name = posixpath.split(step.path)
    with _folder(parent) as directory, _draft(directory, name) as draft:
        old = _present_file(directory, step.path)
        if bool(old) != bool(step.kept):
            raise Failure(f"nothing was changed: {step.path} has just changed", "run this again")
        _write(directory, draft, step.content, old or os.fstat(directory))
        if old:
            os.link(
                name, step.kept, src_dir_fd=directory, dst_dir_fd=directory, follow_symlinks=False
            )


def _present_file(directory: int, path: str) -> os.stat_result | None:
    """Return the status of a regular file in its open folder, or None. Raises Failure."""
    name = posixpath.basename(path)
    status = os.lstat(name, dir_fd=directory) if name in os.listdir(directory) else None
    if status and not stat.S_ISREG(status.st_mode):
        raise Failure(f"{path} is not a regular file", "move it away, or add --to DIR")
    return status


def _write(directory: int, name: str, content: bytes, model: os.stat_result | None) -> None:
    """Create a private file. It gets the owner of `model`, and its mode if that is a file."""
    with open(
        os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600, dir_fd=directory), "wb"
    ) as file:
        file.write(content)
        file.flush()
        if model:
            with suppress(PermissionError):  # Whoever is not root keeps it.
                os.chown(file.fileno(), model.st_uid, model.st_gid)
        if model and stat.S_ISREG(model.st_mode):
            os.chmod(file.fileno(), model.st_mode & 0o777)
        os.fsync(file.fileno())


# --- writing on this machine ---------------------------------------------------------------------


def _new_path(folder: str, name: str) -> str:
    """Return the path of a new file in the folder of --to, which may be new too. Raises Failure."""
    path = os.path.join(folder, name)
    if os.path.lexists(path):
        hint = "move it away, or name another folder"
        raise Failure(f"{path} exists, and is not overwritten", hint)
    with _folder(folder if os.path.lexists(folder) else os.path.dirname(os.path.abspath(folder))):
        return path


def _copy_out(step: CopyOut, console: Console) -> None:
    folder, name = os.path.split(step.path)
    if not os.path.lexists(folder):
        parent, last = os.path.split(os.path.abspath(folder))
        with _folder(parent) as above:
            os.mkdir(last, dir_fd=above)
    with _folder(folder) as directory, _draft(directory, name) as draft:
        if isinstance(step.content, bytes):
            _write(directory, draft, step.content, None)
        else:
            _download(step.content, step.size, directory, draft, console)


@contextmanager
def _folder(path: str) -> Iterator[int]:
    """Open a folder through no link, which a pod may have made. Raises Refused or OSError."""
    with located("/", os.path.abspath(path), follow=False) as (parent, name):
        if name != ".":
            raise Refused(f"there is no folder {path}")
        with opened(".", os.O_DIRECTORY, parent) as directory:
            yield directory


@contextmanager
def _draft(directory: int, name: str) -> Iterator[str]:
    """Yield a temporary name, whose file or tree becomes `name` if the block succeeds."""
    draft = f".edgek-{os.urandom(8).hex()}"
    try:
        yield draft
        os.rename(draft, name, src_dir_fd=directory, dst_dir_fd=directory)
    except BaseException:
        with suppress(OSError, Refused):
            remove_tree(directory, draft, draft)
        raise

"""`edgek project restore --file`: puts a file or a folder back, or writes it elsewhere."""

from __future__ import annotations

import os
import posixpath
import shlex
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.stored import project_record
from edgek.cli.output import reports as cluster
from edgek.cli.output.bar import progress_bar
from edgek.cli.projects import agent, common
from edgek.cli.volumes import places
from edgek.client.failure import INTERRUPTED, Failure, escaped
from edgek.client.file_sessions import session_at
from edgek.client.http import Client
from edgek.procedures import local_time
from edgek.projects.compose.names import dns_name
from edgek.storage import file_access
from edgek.storage.file_access import Records, Refused
from edgek.storage.point_files import quoted, unquoted
from edgek.util.humanize import binary_size, counted

SEARCHED_MAX = 12  # of the other points, for a file that the chosen one lacks


class Asked(NamedTuple):
    """The options of the command."""

    path: str
    to: str | None
    yes: bool
    dry_run: bool
    form: str


class Source(NamedTuple):
    """A path in one claim of a point."""

    project: str
    point: str
    claim: Doc
    path: str

    def url(self, verb: str) -> str:
        """Return the address of the agent's route that reads it."""
        time = str(self.claim["time"] or "")
        return agent.url(self.project, "points", self.point, verb, time=time, **self.query())

    def query(self) -> dict[str, str]:
        """Return the parameters that name it. An older agent reads only `path`."""
        return {"claim": self.claim["name"], "path": self.path, "quotedPath": quoted(self.path)}

    def title(self, path: str = "") -> str:
        """Return how the owner knows it, or another path of its claim."""
        path = path or self.path
        if self.claim["place"]:
            return posixpath.normpath(posixpath.join(self.claim["place"], path))
        return f"{self.claim['name']}:{path}"


def run(client: Client, project: str, point: str, asked: Asked) -> None:
    """Carry out the command. Raises Failure."""
    about = agent.call(client, "GET", project, "points", point)
    record = project_record.decode(about["record"]) if about["record"] else None
    homes = list(filter(None, (about["folder"], record.folder if record else "")))
    paths = _meanings(asked.path, homes)
    names = (posixpath.relpath(path, home) for path in paths for home in homes or ["/"])
    name = next((name for name in names if record and name in record.files), "")
    try:
        if record and name:
            result = _own_file(client, about, name, record.files[name], asked)
        else:
            claim, path = _locate(project, about["claims"], asked.path, paths)
            result = _data(client, Source(project, point, claim, path), about["takenAt"], asked)
    except Refused as refused:
        raise Failure(escaped(str(refused))) from None
    if asked.dry_run:
        common.say(["Nothing was changed (dry run)."], asked.form)
    if asked.form != "text":
        cluster.show({"project": project, "point": point, **result}, asked.form)


def _meanings(text: str, homes: list[str]) -> list[str]:
    """Return the absolute paths that a text may mean, the likeliest first. A relative one begins
    in the current folder if that is in the project's, and otherwise in the project's."""
    if not places.is_local(text):
        return []
    here = os.getcwd()
    is_inside = any(PurePosixPath(here).is_relative_to(home) for home in homes)
    starts = [here] if is_inside else [*homes, here] if homes else [here, "/"]
    return [posixpath.normpath(posixpath.join(start, text)) for start in starts]


def _locate(project: str, claims: list[Doc], text: str, paths: list[str]) -> tuple[Doc, str]:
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


def _data(client: Client, source: Source, taken_at: str, asked: Asked) -> Doc:
    """Put a claim's file back, or write it into a folder."""
    found = _find_in_point(client, source)
    what = f"{source.title()} of {local_time.show(taken_at)}"
    if asked.to is None:
        # A link may lead elsewhere by now, and the files there are not the ones of the point.
        real = source._replace(path=unquoted(found.get("leadsTo", "")) or source.path)
        if real.title() != source.title():
            common.say([f"In that point, {source.title()} leads to {real.title()}."], asked.form)
        return _put_back(real, found, f"{real.title()} of {local_time.show(taken_at)}", asked)
    if found["journal"]:
        common.say([f"Warning: {_needs(source, found)}. Fetch that file too."], asked.form)
    name = PurePosixPath(source.claim["place"] or source.claim["name"], source.path).name
    with _new_file(asked, name, what) as (directory, draft):
        if not asked.dry_run:
            _download(source, found["size"], directory, draft)
    return {"written": os.path.join(asked.to, name)}


def _put_back(source: Source, found: Doc, what: str, asked: Asked) -> Doc:
    """Check that the path can be replaced, ask, and replace it."""
    if found["journal"]:
        hint = "restore the whole project, or add --to DIR and fetch both files"
        raise Failure(f"nothing was changed: {_needs(source, found)}", hint)
    target = agent.url(source.project, "put", **source.query())
    with session_at(target, onlyChecks=True) as checking:
        checked = checking.receive()
    _require_room(found, checked["freeBytes"])
    mounts = checked["fileMounts"]
    common.say(_plan_lines(source, what, mounts), asked.form)
    restarts = list(dict.fromkeys(mount["restart"] for mount in mounts))
    result = {"written": source.title(), "restartCommands": restarts}
    if asked.dry_run:
        return result
    common.confirm(yes=asked.yes)
    done = _relay(source, target, found)
    common.say(_result_lines(source, what, done, restarts), asked.form)
    counts = {key: done[key] for key in ("added", "replaced", "unchanged")}
    return {**result, "kept": done["kept"] and source.title(done["kept"]), **counts}


def _find_in_point(client: Client, source: Source) -> Doc:
    """Return the path's size and journal in the point. Raises Failure if the point lacks the path,
    and names the nearby points that have it."""
    if source.claim["time"] is not None:
        found = client.get(source.url("has"))
        if found["exists"]:
            return found
    history = agent.call(client, "GET", source.project, "history", stores="replica")
    others = [each for each in common.every_point(history) if each["name"] != source.point]
    having = []
    for each in others[-SEARCHED_MAX:]:
        with suppress(Failure):
            claims = agent.call(client, "GET", source.project, "points", each["name"])["claims"]
            claim = next(claim for claim in claims if claim["name"] == source.claim["name"])
            if client.get(source._replace(point=each["name"], claim=claim).url("has"))["exists"]:
                having.append(f"{each['name']} of {local_time.show(each['takenAt'])}")
    command = f"edgek project history {source.project}"
    hint = f"no recent local point or replica has it; `{command}` lists the backups"
    if having:
        hint = f"these points have it: {', '.join(having)}"
    raise Failure(f"{source.point} does not have {source.title()}", hint)


def _download(source: Source, size: int, directory: int, name: str) -> None:
    umask = os.umask(0o077)
    os.umask(umask)
    with session_at(source.url("read")) as records:
        records.receive()  # The agent first fetches what is in a backup.
        with progress_bar("Copying", size) as bar:
            records.on_data = bar.advance
            receiver = file_access.Receiver(records, in_volume=False, umask=umask)
            receiver.receive(directory, name, source.title(), "")


def _relay(source: Source, target: str, found: Doc) -> Doc:
    """Pass the files from the point's node to the volume's, and return what that has done."""
    kept = ""  # It is set once a folder may be partly back.
    try:
        with session_at(source.url("read")) as reading:
            is_folder = reading.receive()["isFolder"]
            with session_at(target, onlyChecks=False) as writing:
                checked = writing.receive()
                _require_room(found, checked["freeBytes"])
                kept = checked["kept"] if is_folder else ""
                with progress_bar("Copying", found["size"]) as bar:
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
    size = found["roomBytes" if "roomBytes" in found else "size"]  # An older agent has only that.
    if size > free:
        message = f"it needs {binary_size(size)}, and its disk has {binary_size(free)} free"
        raise Failure(f"nothing was changed: {message}", "make room, or add --to DIR")


def _needs(source: Source, found: Doc) -> str:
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


def _plan_lines(source: Source, what: str, mounts: list[Doc]) -> Iterator[str]:
    yield f"This puts back {what}, while {source.project} keeps running."
    yield "What it replaces is kept, and files that were added since then stay."
    for mount in mounts:
        yield (
            f"{mount['service']} mounts {source.title(mount['path'])} by name, so it reads and "
            "writes the present file until you restart it."
        )


def _result_lines(source: Source, what: str, done: Doc, restarts: list[str]) -> Iterator[str]:
    counts = f"{counted(done['added'], 'file')} added, {done['replaced']} replaced"
    yield f"{what} is back: {counts}, {done['unchanged']} unchanged."
    for path in done.get("displaced", ()):
        yield f"{source.title(path)} had become another kind of file, and was replaced as a whole."
    if done["kept"]:
        yield f"What it replaced is kept in {source.title(done['kept'])}."
    if done["kept"] and not source.claim["only"]:
        kept = f"{source.project}/{source.claim['name']}:{done['kept']}"
        yield f"To copy that out, run: edgek volume cp {shlex.quote(kept)} replaced"
        yield f"To remove it, run: edgek volume rm -r {shlex.quote(kept)}"
    if restarts and (done["added"] or done["replaced"]):
        yield from (f"To make the service use it, run: {restart}" for restart in restarts)
    elif done["kept"]:
        yield "A service that has already read a replaced file may need a restart."


# --- a Compose or env file -----------------------------------------------------------------------


def _own_file(client: Client, about: Doc, name: str, content: bytes, asked: Asked) -> Doc:
    """Put one of the project's own files back, or write it into a folder."""
    what = f"{name} of {local_time.show(about['takenAt'])}"
    if asked.to is not None:
        with _new_file(asked, posixpath.basename(name), what) as (directory, draft):
            if not asked.dry_run:
                _write(directory, draft, content, None)
        return {"written": os.path.join(asked.to, posixpath.basename(name))}
    if client.remote or not about["folder"] or not about["isHome"]:
        hint = "run this on the project's host, or add --to DIR"
        raise Failure("the project's folder is not on this machine", hint)
    path = posixpath.join(about["folder"], name)
    parent, last = posixpath.split(path)
    kept = f"{last}.replaced-{time.strftime('%Y%m%d-%H%M%S')}"
    with _folder(parent) as directory:
        old = os.lstat(last, dir_fd=directory) if last in os.listdir(directory) else None
        if old and not stat.S_ISREG(old.st_mode):
            raise Failure(f"{path} is not a regular file", "move it away, or add --to DIR")
        keeps = f" The present one is kept beside it as {kept}." if old else ""
        common.say([f"This writes {what} to {path}.{keeps}"], asked.form)
        if not asked.dry_run:
            common.confirm(yes=asked.yes)
            with _draft(directory, last) as draft:
                _write(directory, draft, content, old or os.fstat(directory))
                if old:
                    os.link(
                        last,
                        kept,
                        src_dir_fd=directory,
                        dst_dir_fd=directory,
                        follow_symlinks=False,
                    )
            common.say([f"{path} is back. To use it, run there: edgek compose up -d"], asked.form)
    return {"written": path, "kept": posixpath.join(parent, kept) if old else ""}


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


@contextmanager
def _new_file(asked: Asked, name: str, what: str) -> Iterator[tuple[int, str]]:
    """Yield where to write the new file `name` of the folder of --to. Raises Failure."""
    assert asked.to is not None
    path = os.path.join(asked.to, name)
    if os.path.lexists(path):
        hint = "move it away, or name another folder"
        raise Failure(f"{path} exists, and is not overwritten", hint)
    parent, last = os.path.split(os.path.abspath(asked.to))
    is_new = not os.path.lexists(asked.to)
    with _folder(parent if is_new else asked.to) as nearest:
        if asked.dry_run:
            common.say([f"This writes {what} to {path}."], asked.form)
            yield nearest, ""
            return
        if is_new:
            os.mkdir(last, dir_fd=nearest)
    with _folder(asked.to) as directory, _draft(directory, name) as draft:
        yield directory, draft
    common.say([f"{what} is in {path}."], asked.form)


@contextmanager
def _folder(path: str) -> Iterator[int]:
    """Open a folder through no link, which a pod may have made. Raises Refused or OSError."""
    with file_access.located("/", os.path.abspath(path), follow=False) as (parent, name):
        if name != ".":
            raise Refused(f"there is no folder {path}")
        with file_access.opened(".", os.O_DIRECTORY, parent) as directory:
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
            file_access.remove_tree(directory, draft, draft)
        raise

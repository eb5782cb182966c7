"""Gives each of Portainer's stacks a project folder that its owner can edit.

Portainer runs Compose in its own container, where its volume is /data. So a stack's labels name
/data/compose/NUMBER, but its files are in that volume, with its variables in `stack.env`. Docker
resolves the stack's relative mounts on the host, and creates them in the host's own /data/compose.
No data is moved: the folder of a stack with such mounts is that very directory.

Source: Portainer's api/exec/compose_stack.go, api/filesystem and pkg/libstack/compose.
"""

from __future__ import annotations

import os
import pwd
import re
import time
from collections import ChainMap
from collections.abc import Iterator, Sequence
from pathlib import Path

from attrs import define, field

from edgek.client.failure import Failure
from edgek.procedures.adopt.project import variables
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import LABEL, Container
from edgek.procedures.hosts.local_files import real_path
from edgek.projects.compose.home_files import env_lines
from edgek.projects.compose.names import Purpose, files_in
from edgek.projects.compose.reading import loading
from edgek.projects.compose.reading.values import Report
from edgek.projects.compose.reading.variables import read_env
from edgek.sources.tree import Tree
from edgek.util import atomic

HOME_FOLDER = "stacks"
ENV = "stack.env"
HEADER = "# `edgek adopt` wrote these variables of Portainer's stack {}.\n"
WHERE_TO_EDIT = "This stack has no folder yet, so change its files and variables in Portainer."
_VERSION = re.compile(r"v\d+|[0-9a-f]{40}")  # a folder for one version of a stack, or one commit
_MANAGERS = re.compile(r"(^|/)(portainer(-ce|-ee)?|portainer/agent|dockge)([:@]|$)")


@define
class Stack:
    """A stack, and the project folder that it will get. Nothing exists before `write`."""

    name: str  # Docker's
    containers: list[Container]  # with the labels that they would have in that folder
    owner: pwd.struct_passwd
    home: Path  # where the owner finds it
    top: Path  # the same, or else the directory with the stack's data, to which `home` then leads
    folder: Path  # the project's, at or below `top`
    copies: dict[Path, Path]  # the source of each file
    is_shared: bool  # Portainer's files are in `top` already, as when it mounts the host's /data.
    env: bytes = field(default=b"", repr=False)  # the content of .env
    known: dict[str, str] = field(factory=dict, repr=False)  # the variables in it

    def tree(self) -> Tree:
        """Return the host's files as they will be."""
        return _Planned(self)

    def content(self, path: Path) -> bytes | None:
        """Return what a file will hold, or None if it is none of the stack's."""
        if path == self.folder / ".env":
            return self.env
        return self.copies[path].read_bytes() if path in self.copies else None

    def paths(self) -> set[Path]:
        """Return the paths of the files that it writes."""
        return {*self.copies, self.folder / ".env"}

    def closes(self, path: Path) -> bool:
        """Return whether `write` closes a directory above this path to other users.

        That is /data/compose, if it holds nothing but what Docker has created for stacks.
        The folder's grant requires a closed directory above it, because of setuid files."""
        above = self.top.parent
        if self.top == self.home or not path.is_relative_to(self.top):
            return False
        return above.stat().st_uid == 0 and all(map(str.isdigit, os.listdir(above)))

    def notes(self) -> Iterator[str]:
        """Yield what the plan says about the stack."""
        yield (
            f"It is a stack of Portainer's. Its files and variables are copied to {self.folder}, "
            f"for {self.owner.pw_name} to edit."
        )
        if self.top != self.home:
            yield f"Docker has put its data there, which stays in place. {self.home} leads to it."
        if any(path.name == ENV for path in self.copies):
            yield f"Its variables are in .env, and also in {ENV}, which a service reads."
        if self.closes(self.top):
            yield f"{self.top.parent} is closed to all but root and {self.owner.pw_name}'s group."
        if replaced := [str(path) for path in sorted(self.paths()) if self._differs(path)]:
            yield f"What these files hold now is kept as NAME.before-TIME: {', '.join(replaced)}"
        yield (
            "In Portainer, switch off its GitOps updates, and do not redeploy or start it: it "
            "would run twice. Removing it there deletes the containers that --undo starts."
        )
        if self.is_shared:
            yield f"If Portainer mounts {self.top}, removing the stack there also deletes its data."

    def _differs(self, path: Path) -> bool:
        """Return whether something else lies in the place of a file."""
        return path.exists() and (not path.is_file() or path.read_bytes() != self.content(path))

    def write(self) -> None:
        """Create the project folder. It can be repeated. Raises Failure or OSError."""
        for path in (self.home.parent, self.top):  # A person may have taken long to agree.
            if real_path(path) != path:
                raise Failure(f"{path} now leads to {real_path(path)}", "run the command again")
        if self.closes(self.top):
            os.chown(self.top.parent, 0, self.owner.pw_gid)
            os.chmod(self.top.parent, 0o750)
        if not self.home.parent.exists():
            self.home.parent.mkdir(parents=True)
            self._give(self.home.parent)
        mounted = {Path(source) for each in self.containers for source in each.folders}
        # .env comes first, because it marks the folder as this stack's.
        for path in sorted(self.paths(), key=lambda path: path != self.folder / ".env"):
            if path.resolve() != path:
                raise Failure(f"{path} is, or lies behind, a symbolic link", "remove that link")
            for directory in reversed([d for d in path.parents if d.is_relative_to(self.top)]):
                directory.mkdir(0o700 if directory == self.top else 0o755, exist_ok=True)
                if directory not in mounted:
                    self._give(directory)
            self._write_file(path)
        if not os.path.lexists(self.home):
            self.home.symlink_to(self.folder)
            self._give(self.home)

    def _write_file(self, path: Path) -> None:
        """Write one file for the owner, and set aside another that has its name."""
        content = self.content(path) or b""
        source = self.copies.get(path)
        mode = source.stat().st_mode & 0o755 if source and path.name != ENV else 0o600
        aside = Path(f"{path}.before-{time.strftime('%Y%m%d-%H%M%S')}")
        differs = self._differs(path)
        if differs and path.is_file():  # It stays until its successor is whole: it may be a source.
            atomic.write(aside, path.read_bytes())
            self._give(aside)
        elif differs:
            path.rename(aside)
        if differs or not path.exists():
            atomic.write(path, content, mode=mode)
        self._give(path)

    def _give(self, path: Path) -> None:
        os.lchown(path, self.owner.pw_uid, self.owner.pw_gid)


class _Planned(Tree):
    """The host's files, with those that a stack has yet to write."""

    def __init__(self, stack: Stack) -> None:
        super().__init__()
        self._stack = stack

    def read(self, path: str) -> bytes | None:
        content = self._stack.content(Path(path))
        return super().read(path) if content is None else content

    def names(self, path: str) -> list[str] | None:
        below = (each for each in self._stack.paths() if Path(path) in each.parents)
        planned = {each.relative_to(path).parts[0] for each in below}
        present = super().names(path)
        return sorted({*planned, *(present or ())}) if planned else present


def is_manager(container: Container) -> bool:
    """Return whether a container is Portainer or Dockge, which are of use only with Docker."""
    return _MANAGERS.search(container.doc["Config"]["Image"]) is not None


def managing_projects(containers: Sequence[Container]) -> set[str]:
    """Return the Compose projects in which nothing but Portainer or Dockge runs."""
    running = [each for each in containers if each.project and each.is_running]
    others = {each.project for each in running if not is_manager(each)}
    return {each.project for each in running} - others


def find(found: Sequence[Container], every: Sequence[Container], name: str) -> Stack | None:
    """Return the stack that a project's containers belong to, or None if it is no stack.

    `every` are all of Docker's containers, and `name` is the project's in edgek. Raises Invalid or
    Failure."""
    newest = max(found, key=lambda container: container.doc["Created"])
    directory = newest.stack_directory
    if directory is None:
        return None
    inner = Path(os.path.normpath(newest.folder)).relative_to(directory)
    version = Path(*(part for part in inner.parts[:1] if _VERSION.fullmatch(part)))
    stored = _stored(directory, newest, every)
    owner = pwd.getpwuid(int(os.environ.get("SUDO_UID", 0)))
    home = _home(owner, name, newest.project)
    paths = (path for each in found for path in (*each.folders, *docker.volume_paths(each)))
    sources = [Path(path).resolve() for path in paths]
    is_in_place = any(source.is_relative_to(directory.parent.resolve()) for source in sources)
    top = real_path(directory if is_in_place else home)
    root = top / version if is_in_place else top  # It corresponds to the root of a git repository.
    folder = root / inner.relative_to(version)
    files = [root / file.relative_to(version) for file in _compose_files(directory, stored, newest)]
    mounted = [source for source in sources if source.is_relative_to(top)]
    copies = _copies(stored / version, root, {*files, root / ENV, folder / ".env"}, mounted)
    containers = [_relabelled(container, folder, files) for container in found]
    is_shared = stored.resolve() == top
    stack = Stack(newest.project, containers, owner, home, top, folder, copies, is_shared)
    _gather_variables(stack, root, [*map(str, files)], name)
    return stack


def _stored(directory: Path, container: Container, every: Sequence[Container]) -> Path:
    """Return where the host has the files that Portainer sees in a directory. Raises Failure."""
    managers = sorted(filter(is_manager, every), key=lambda each: not each.is_running)
    mounts = (mount for each in managers for mount in each.doc["Mounts"])
    places = [
        mount["Source"] for mount in mounts if Path(mount["Destination"]) == docker.PORTAINER_DATA
    ]
    names = docker.run("volume", "ls", "--quiet", "--filter=name=portainer").split()
    places += (volume["Mountpoint"] for volume in docker.inspect("volume", names))
    for place in (*places, docker.PORTAINER_DATA):
        stored = Path(place) / directory.relative_to(docker.PORTAINER_DATA)
        if _compose_files(directory, stored, container):
            return stored
    file = next(iter(container.paths("project.config_files")), "")
    raise Failure(
        "it is a stack of Portainer's, whose files are not on this host",
        f"save the text of Portainer's editor as {file or f'{container.folder}/compose.yaml'}, "
        "and adopt it again: its variables are taken from its containers",
    )


def _compose_files(directory: Path, stored: Path, container: Container) -> list[Path]:
    """Return a stack's Compose files, relative to its directory, or none if `stored` lacks one.

    Some versions of Portainer leave the label that lists them empty."""
    inner = Path(os.path.relpath(container.folder, directory))
    named = [Path(os.path.relpath(f, directory)) for f in container.paths("project.config_files")]
    if not named and (stored / inner).is_dir():
        names = [name for name in os.listdir(stored / inner) if name.endswith((".yml", ".yaml"))]
        named = [inner / name for name in (names if len(names) == 1 else files_in(names)[:1])]
    is_whole = all(".." not in file.parts and (stored / file).is_file() for file in named)
    return named if is_whole else []


def _copies(stored: Path, root: Path, own: set[Path], mounted: Sequence[Path]) -> dict[Path, Path]:
    """Return the source of each file that a stack gets below `root`.

    What its containers have `mounted` from the host gets only the project's `own` files, whatever
    the repository has there."""
    if stored.resolve() == root:  # Portainer's /data is the host's.
        return {path: path for path in own if path.is_file() and not path.is_symlink()}
    pairs = ((root / source.relative_to(stored), source) for source in _regular_files(stored))
    return {
        path: source
        for path, source in pairs
        if path in own or not any(map(path.is_relative_to, mounted))
    }


def _regular_files(top: Path) -> Iterator[Path]:
    """Yield the regular files below a directory. A repository's links may lead anywhere."""
    for directory, _, names in os.walk(top):
        paths = (Path(directory, name) for name in names)
        yield from (path for path in paths if path.is_file() and not path.is_symlink())


def _home(owner: pwd.struct_passwd, name: str, stack: str) -> Path:
    """Return the stack's place in its owner's home, which holds no other project."""
    for last in (name, f"{name}-portainer"):
        path = real_path(Path(owner.pw_dir, HOME_FOLDER)) / last
        if not os.path.lexists(path) or _is_folder_of(path, stack):
            return path
    raise Failure(f"{path} is in the way of its files", "rename that")


def _is_folder_of(path: Path, stack: str) -> bool:
    """Return whether a directory has no files, or has been written for this stack."""
    if not path.is_dir():
        return False
    header = HEADER.format(stack).encode()
    env_files = (file for file in _regular_files(path) if file.name == ".env")
    return not any(_regular_files(path)) or any(
        f.read_bytes().startswith(header) for f in env_files
    )


def _relabelled(container: Container, folder: Path, files: Sequence[Path]) -> Container:
    """Return a container as if Compose had started it from these files."""
    config = container.doc["Config"]
    labels = config["Labels"] | {
        f"{LABEL}project.working_dir": str(folder),
        f"{LABEL}project.config_files": ",".join(map(str, files)),
        f"{LABEL}project.environment_file": "",
    }
    return Container(container.doc | {"Config": config | {"Labels": labels}})


def _gather_variables(stack: Stack, root: Path, files: Sequence[str], name: str) -> None:
    """Fill the stack's .env, so that Compose needs no option to find its name, files and values."""
    default = stack.copies.pop(stack.folder / ".env", None)
    stored = stack.copies.get(root / ENV, default)  # It begins with the repository's .env.
    header = HEADER.format(stack.name).encode()
    text = stored.read_bytes().removeprefix(header) if stored else b""
    stack.env = header + text
    if text and not text.endswith(b"\n"):
        stack.env += b"\n"
    read_env(text.decode(errors="replace"), ".env", ChainMap(stack.known), Report())
    tree = stack.tree()
    written = loading.load(files, tree, {}, purpose=Purpose.SHOW_WRITTEN)
    given = {"COMPOSE_PROJECT_NAME": stack.name, "PWD": str(stack.folder), **stack.known}
    more = variables.recover(written.doc, stack.containers, given)
    if written.name != name:
        more["COMPOSE_PROJECT_NAME"] = name
    relative = [os.path.relpath(file, stack.folder) for file in files]
    if relative != files_in(tree.names(str(stack.folder)) or ()):
        more["COMPOSE_FILE"] = ":".join(relative)
    stack.env += env_lines(more)
    stack.known |= more
    services = written.doc["services"].values()
    if not any(ENV in str(service.get("env_file", "")) for service in services):
        stack.copies.pop(root / ENV, None)

"""`edgek volume ls`, `cat`, `du`, `cp`, `rm` and `chown`."""

from __future__ import annotations

import os
import re
import shlex
import sys
import time
from contextlib import closing

import click
from click.shell_completion import CompletionItem

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.output.bar import progress_bar
from edgek.cli.pod_arguments import default_of_several
from edgek.cli.volumes import places, status
from edgek.cli.volumes.places import session
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client
from edgek.client.routes.file_sessions import is_local
from edgek.client.routes.volumes import FilesAddress
from edgek.procedures.hosts import local_files
from edgek.storage.files.owners import Owner, chown_tree, located_on_host
from edgek.storage.files.receiving import Receiver
from edgek.storage.files.records import Record
from edgek.storage.files.sending import send_tree, size_of
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.trees.errors import Refused
from edgek.util.humanize import counted

_container_option = click.option(
    "-c", "--container", metavar="NAME", default="", help="For pod/NAME.  [default: the first]"
)
_user_option = click.option(
    "-u",
    "--user",
    metavar="USER[:GROUP]",
    default="",
    help="For pod/NAME: act as this user.  [default: the container's]",
)
_place_options = options.stacked(_container_option, _user_option, options.namespace_option)


def _place(text: str, namespace: str, container: str, user: str) -> FilesAddress:
    """Return the place that an argument names."""
    place = places.parse(text, namespace)
    if place.kind != "pod":
        if container or user:
            raise Failure("--container and --user are only for pod/NAME:PATH")
        return place
    with closing(Client()) as client:
        container = container or default_of_several(client, namespace, place.name)
    return place._replace(path=place.path or "/", container=container, user=user)


def parse_owner(_ctx: click.Context, _param: click.Parameter, text: str | None) -> Owner | None:
    if text is None:
        return None
    match = re.fullmatch(r"([0-9]{1,10})(?::([0-9]{1,10}))?", text)
    if match is None:
        raise click.BadParameter(f"expected numbers such as 1000 or 1000:1000, got {text!r}")
    return int(match[1]), int(match[2] or -1)


def _claims_or_files(
    ctx: click.Context, param: click.Parameter, incomplete: str
) -> list[CompletionItem]:
    names = places.claims(ctx, param, incomplete) if incomplete[:1] not in "./" else []
    return [CompletionItem(f"{n}:") for n in names] or [CompletionItem(incomplete, type="file")]


@click.command(
    epilog=options.examples("""
edgek volume ls                 list the volumes, as `edgek volume status` does
edgek volume ls data            list the top directory of the claim named data
edgek volume ls shop/db:pgdata  list a directory of a claim in the namespace shop
edgek volume ls pod/web:/tmp    list a directory in the container of the pod web
""")
)
@click.argument(
    "target", metavar="[CLAIM[:PATH]|pod/NAME:PATH]", default="", shell_complete=places.claims
)
@_place_options
@options.all_namespaces_option
@reports.form_option
def ls(target: str, container: str, user: str, namespace: str, everywhere: bool, form: str) -> None:
    """List files, with their owners as containers see them.

    A user of the host who has no id in containers is shown as 65534.
    """
    if not target:
        status.show("", namespace, everywhere, form)
        return
    entries = _entries("ls", _place(target, namespace, container, user))
    if form != "text":
        _show(entries, form)
        return
    rows = [("MODE", "OWNER", "SIZE", "MODIFIED", "NAME")]
    for entry in entries:
        name = entry["name"] + (f" -> {entry['target']}" if "target" in entry else "")
        owner, size = f"{entry['uid']}:{entry['gid']}", places.size(entry["sizeBytes"])
        rows.append((entry["mode"], owner, size, _local_time(entry["modified"]), escaped(name)))
    sys.stdout.write(output.table(rows) if entries else "")
    if not entries:
        sys.stderr.write("The directory is empty.\n")


@click.command(epilog=options.examples("edgek volume cat data:config/app.ini"))
@click.argument("target", metavar="CLAIM:PATH|pod/NAME:PATH", shell_complete=places.claims)
@_place_options
def cat(target: str, container: str, user: str, namespace: str) -> None:
    """Print a file."""
    with session("download", _place(target, namespace, container, user)) as records:
        if records.receive()["op"] != "file":
            flags = {"-n": "" if namespace == "default" else namespace, "-c": container, "-u": user}
            given = [word for flag in flags.items() if flag[1] for word in flag]
            command = shlex.join(["edgek", "volume", "ls", *given, target])
            raise Failure(f"{target} is a directory", f"list it: {command}")
        sys.stdout.buffer.writelines(records.receive_data())


@click.command(epilog=options.examples("edgek volume du data\nedgek volume du data:media -o json"))
@click.argument("target", metavar="CLAIM[:PATH]|pod/NAME:PATH", shell_complete=places.claims)
@_place_options
@reports.form_option
def du(target: str, container: str, user: str, namespace: str, form: str) -> None:
    """Measure the disk space of a directory and its entries."""
    entries = _entries("du", _place(target, namespace, container, user))
    if form != "text":
        _show(entries, form)
        return
    rows = [(places.size(e["usedBytes"]), str(e["files"]), escaped(e["path"])) for e in entries]
    sys.stdout.write(output.table([("USED", "FILES", "PATH"), *rows]))


@click.command(
    epilog=options.examples("""
edgek volume cp data:/ backup                  copy the whole volume into ./backup
edgek volume cp backup/. data:/                copy the contents of ./backup back
edgek volume cp data:logs/app.log .            copy one file out
edgek volume cp --chown 999:999 dump.sql db:   copy a file in, for uid 999
edgek volume cp pod/web:/cache .               copy a directory out of a container
""")
)
@click.argument("source", shell_complete=_claims_or_files)
@click.argument("target", shell_complete=_claims_or_files)
@click.option(
    "--chown",
    "owner",
    metavar="UID[:GID]",
    callback=parse_owner,
    help="The owner of uploaded files, as containers see it.  [default: that of their directory]",
)
@_place_options
def cp(
    source: str, target: str, owner: Owner | None, container: str, user: str, namespace: str
) -> None:
    """Copy files and directories into and out of a volume.

    One path is local, and the other is CLAIM:PATH or pod/NAME:PATH. If TARGET is a directory,
    SOURCE is copied into it. A SOURCE that ends in /. stands for its contents. Each file is
    replaced only when its copy is complete.

    In a container, --chown needs root, and a file that is replaced keeps its owner only if the
    acting user may set it. A read-only mount stays read-only.
    """
    if is_local(source) == is_local(target):
        hint = "for example: edgek volume cp FILE CLAIM:PATH (write ./a:b for a local a:b)"
        raise Failure("exactly one of the two paths must be in a volume", hint)
    if not source or not target:
        raise Failure("the local path is empty", "write . for the current directory")
    if is_local(source):
        upload(source, _place(target, namespace, container, user), owner)
    elif owner is not None:
        raise Failure("--chown is only for copies into a volume")
    else:
        download(_place(source, namespace, container, user), target)


@click.command(
    epilog=options.examples("""
edgek volume rm data:logs/app.log   remove one file
edgek volume rm -r data:cache       remove a directory with everything in it
""")
)
@click.argument(
    "targets", metavar="CLAIM:PATH...", nargs=-1, required=True, shell_complete=places.claims
)
@click.option("-r", "-R", "--recursive", is_flag=True, help="Also remove directories.")
@options.namespace_option
def rm(targets: tuple[str, ...], recursive: bool, namespace: str) -> None:
    """Remove files for good. It works on a full disk too.

    A symbolic link is removed itself, and the top directory is refused. It stops at the first
    error.

    It takes no wildcards, and enters no other file system.
    """
    parsed = [places.parse(target, namespace) for target in targets]
    if any(place.kind == "pod" for place in parsed):
        raise Failure("rm removes only the files of claims and volumes", "write CLAIM:PATH")
    for place in parsed:
        with session("rm", place, recursive=recursive) as records:
            records.receive()


@click.command(
    epilog=options.examples("""
edgek volume chown data 1000:1000              give a whole volume to uid and gid 1000
edgek volume chown data:uploads 33             give one directory to uid 33
""")
)
@click.argument("target", metavar="CLAIM[:PATH]|pod/NAME:HOSTPATH", shell_complete=places.claims)
@click.argument("owner", metavar="UID[:GID]", callback=parse_owner)
@options.namespace_option
def chown(target: str, owner: Owner, namespace: str) -> None:
    """Change the owner of a directory and of everything in it.

    The ids are those inside containers. Files that belong to other users of the host can be changed
    only with sudo, on the host that has them. System directories are refused, and symbolic links
    are not followed. The former owner loses the files; `edgek host folder` shares them instead.

    It enters no other file system.
    """
    place = places.parse(target, namespace)
    if place.kind == "pod" and not place.path:
        raise Failure("name the hostPath too", f"for example: {target.rstrip(':')}:/srv/data")
    with session("chown", place, owner=owner) as records:
        result = records.receive()
    if result["op"] == "changed":
        count = result["files"]
    else:
        target = place.path if place.kind == "pod" else result["path"]
        count = _chown_as_root(target, result)
    print(f"changed the owner of {counted(count, 'file')} in {escaped(target)}")


def _chown_as_root(path: str, task: Record) -> int:
    """Do what the rootless agent cannot. `task` is its "needsRoot" record."""
    if os.geteuid() != 0 or not task["local"]:
        ctx = click.get_current_context()
        namespace = [] if ctx.params["namespace"] == "default" else ["-n", ctx.params["namespace"]]
        ids = ":".join(str(id) for id in ctx.params["owner"] if id != -1)
        command = shlex.join(["edgek", "volume", "chown", *namespace, ctx.params["target"], ids])
        if "/pvc-" not in path:  # It is not a volume that edgek made, so a person would lose it.
            command = shlex.join(["edgek", "host", "folder", path, "--uid", ids.partition(":")[0]])
        raise Failure(
            f"nothing was changed: edgek's user may not change {escaped(task['file'])}",
            f"on node {task['node']}, run: sudo {command}",
        )
    with located_on_host(path) as (directory, name):
        return chown_tree(directory, name, path, task["owner"])


def _entries(verb: str, place: FilesAddress) -> list[Record]:
    with session(verb, place) as records:
        return [{k: v for k, v in entry.items() if k != "op"} for entry in records.until("done")]


def _show(entries: list[Record], form: str) -> None:
    if form == "yaml":  # It has no escape for bytes that are not UTF-8.
        entries = [
            {k: escaped(v) if isinstance(v, str) else v for k, v in e.items()} for e in entries
        ]
    reports.show({"items": entries}, form)


def _local_time(seconds: int) -> str:
    try:
        return time.strftime("%Y-%m-%d %H:%M", time.localtime(seconds))
    except OSError, OverflowError:
        return "-"


def own_name(path: str) -> str:
    """Return the name under which a source goes into a directory, or "" for its contents."""
    name = os.path.basename(path.rstrip("/"))
    return "" if name in (".", "..") else name


def upload(source: str, place: FilesAddress, owner: Owner | None) -> None:
    """Copy a local file or directory into a volume."""
    os.stat(source)
    parent, name = os.path.split(os.path.realpath(source))
    with (
        opened(parent, os.O_PATH) as directory,
        session("upload", place, name=own_name(source), owner=owner) as records,
    ):
        name, shown = name or ".", options.on_terminal(sys.stderr)
        total = size_of(directory, name, source) if shown else None
        with progress_bar("Copying", total) as bar:
            records.on_data = bar.advance
            send_tree(records, directory, name, source)
            records.flush()
            records.receive()


def download(place: FilesAddress, target: str) -> None:
    """Copy a file or directory out of a volume."""
    parent, name = (target, ".") if os.path.isdir(target) else os.path.split(target.rstrip("/"))
    umask, shown = os.umask(0o077), options.on_terminal(sys.stderr)
    os.umask(umask)
    with (
        local_files.folder(parent or ".") as directory,
        session("download", place, measure=shown) as records,
    ):
        if name != "." and os.path.islink(target):  # It could be /dev/stdout.
            raise Refused(f"{target} is a symbolic link; name a file or a directory")
        with progress_bar("Copying", records.receive()["size"] if shown else None) as bar:
            records.on_data = bar.advance
            receiver = Receiver(records, in_volume=False, umask=umask)
            receiver.receive(directory, name, target, own_name(place.path))

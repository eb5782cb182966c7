"""`edgek image import|push|ls|rm|convert`: the cluster's images."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import IO, Any
from urllib.parse import quote

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.output.bar import progress_bar
from edgek.client.console import Bar
from edgek.client.failure import Failure, printable, tolerating
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.host.runtime.image_names import BY_DIGEST
from edgek.util.humanize import binary_size

PATH = f"{cluster.BASE}/images"
CHUNK_BYTES = 256 << 10
TOOLS = ("podman", "docker")
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


@click.group(
    epilog=options.examples("""
edgek image push myapp:1                 from your own Podman or Docker
edgek image import myapp.tar             from `podman save` or `docker save`
docker save myapp:1 | ssh pi edgek image import -
edgek image ls
edgek image rm myapp:1
""")
)
def image() -> None:
    """Bring images to the cluster without a registry, list them and remove them.

    An imported image stays until you remove it, and no registry is asked for it. Import it on one
    host; the others copy it from there.
    """


@image.command("import")
@click.argument("file", metavar="FILE|-")
@click.option("--name", default="", metavar="NAME", help="Use this name, not the archive's own.")
@reports.form_option
def import_(file: str, name: str, form: str) -> None:
    """Import a docker or OCI archive.

    It may be compressed with gzip, bzip2 or xz. /var/tmp needs room for the uncompressed archive.
    """
    if file == "-" and sys.stdin.isatty():
        hint = "pipe one in: podman save NAME | edgek image import -"
        raise Failure("import image: standard input is a terminal, not an archive", hint)
    try:
        with click.open_file(file, "rb") as source:
            _show(_import(source, name), form)
    except BrokenPipeError:
        raise
    except OSError as error:
        hint = "" if os.path.exists(file) else f"if it names an image: edgek image push {file}"
        raise Failure(f"read {file}: {error.strerror}", hint) from error


@image.command(epilog=options.examples("sudo edgek image convert"))
def convert() -> None:
    """Convert this host's images from Podman's driver vfs to overlay.

    Every image keeps its names, id and digests, and no registry is asked. The pods run during the
    copy, and then restart once. If the command is interrupted, run it again. Until then, or until a
    reboot, the pods may stay stopped.
    """
    import signal

    from edgek.host.install import storage_conversion
    from edgek.procedures.install_errors import as_failure

    def report(message: str) -> None:
        with suppress(OSError):
            click.echo(f"==> {message}")

    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A lost terminal must not leave the pods stopped.
    with as_failure():
        converted = storage_conversion.convert(report)
    click.echo("The images now use overlay." if converted else "This host has no images on vfs.")


@image.command()
@click.argument("name")
@click.option(
    "--from", "tool", type=click.Choice(TOOLS), help="Default: the first that has the image."
)
@reports.form_option
def push(name: str, tool: str | None, form: str) -> None:
    """Copy an image from your own Podman or Docker to edgek."""
    if not any(mark in name.rpartition("/")[2] for mark in ":@") and not _is_id(name):
        name += ":latest"  # or Docker would save every tag
    if "@" in name or _is_id(name):
        hint = f"podman save {name} | edgek image import --name myapp:1 -"
        raise Failure(f"push image {name}: a pod needs a name with a tag", hint)
    _show(push_from(_tool_with(name, (tool,) if tool else TOOLS), name), form)


def push_from(tool: str, name: str) -> dict[str, Any]:
    """Import an image of the caller's Podman or Docker, and return the agent's response."""
    import subprocess

    argv = [tool, "save", *(["--quiet"] if tool == "podman" else []), "--", name]
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as saving:

        def check() -> None:
            if saving.wait():
                raise Failure(f"push image {name}: `{tool} save` failed")

        assert saving.stdout is not None
        try:
            return _import(saving.stdout, "", check)
        finally:
            saving.terminate()


@image.command()
@options.namespace_option
@reports.form_option
def ls(namespace: str, form: str) -> None:
    """List the images, imported and pulled, and the hosts that have each.

    With -n, or with a role in only some namespaces, it lists those that the namespace may run.
    """
    client, response = Client(), None
    if not options.is_typed("namespace"):
        with tolerating("Forbidden"):
            response = client.get(PATH)
    empty = "This host has no images.\n"
    if response is None:
        response = client.get(f"{PATH}?namespace={_quoted(namespace)}")
        empty = printable(f"The hosts have no images that namespace {namespace} may run.\n")
    if form != "text":
        reports.show(response, form)
        return
    rows: list[tuple[str, ...]] = [("NAME", "ID", "SIZE", "IMPORTED", "PODS", "ARCH", "NODES")]
    for item in response["items"]:
        size, imported = binary_size(item["sizeBytes"]), "yes" if item["imported"] else "no"
        away = item.get("unreachable", ())
        nodes = ",".join(f"{n}(unreachable)" if n in away else n for n in item.get("nodes", ()))
        first = (_shown_name(item), _id(item), size, imported, str(len(item["pods"])))
        rows.append((*first, item.get("architecture", ""), nodes or "<none>"))
    if not any("nodes" in item for item in response["items"]):  # The role may not list nodes.
        rows = [row[:-1] for row in rows]
    output.write(printable(output.table(rows)) if rows[1:] else empty)


def _shown_name(item: dict[str, Any]) -> str:
    """Return an image's name. Of an adopted one, only its digest may still be known."""
    name: str = item.get("knownAs") or item["name"].replace(BY_DIGEST, "<none>@")
    return name or "<none>"


@image.command()
@click.argument("names", metavar="NAME|ID...", nargs=-1, required=True)
def rm(names: tuple[str, ...]) -> None:
    """Remove images that no pod uses. An imported name is removed on every host.

    A pulled image is removed only on this host. One that a restore point needs only loses its name,
    and stays until its last point goes.
    """
    client, failed = Client(), False
    for name in names:
        try:
            response = client.request("DELETE", f"{PATH}?name={_quoted(name)}").json()
        except Failure as failure:
            sys.stderr.write(printable(f"edgek: {failure}\n"))
            failed = True
        else:
            output.write("".join(f"image {gone} removed\n" for gone in response["removed"]))
            for note in response.get("notes", ()):
                sys.stderr.write(printable(f"Note: {note}\n"))
    if failed:
        raise SystemExit(1)


def _import(
    source: IO[bytes], name: str, check: Callable[[], None] = lambda: None
) -> dict[str, Any]:
    """Send an archive to the agent, and return its response.

    `check` is called at the end of `source`; if it raises, nothing is imported."""
    about = os.fstat(source.fileno())

    def chunks(bar: Bar) -> Iterator[bytes]:
        sent = 0
        while chunk := os.read(source.fileno(), CHUNK_BYTES):
            sent += len(chunk)
            yield chunk
            bar.advance(len(chunk))
        check()
        if not sent:
            raise Failure(
                "import image: the archive is empty", "did the command that makes it fail?"
            )
        bar.show("Unpacking", sent, sent)

    with progress_bar("Sending", about.st_size if stat.S_ISREG(about.st_mode) else None) as bar:
        response = Client().upload(f"{PATH}?name={_quoted(name)}", chunks(bar)).json()
    own = _ARCHITECTURES.get(os.uname().machine)
    native = {item["name"] for item in response["items"] if item["architecture"] in (own, "")}
    for item in response["items"]:
        if own and item["name"] not in native:
            message = (
                f"Warning: {item['name']} is for {item['architecture']}, but this host is {own}. "
                f"It is kept for other hosts; to run it here, build it with --platform linux/{own}"
            )
            sys.stderr.write(printable(f"{message}\n"))
    return response


def _show(response: dict[str, Any], form: str) -> None:
    """Print the images of an import."""
    if form != "text":
        reports.show(response, form)
        return
    several = len({item["architecture"] for item in response["items"]}) > 1
    for item in response["items"]:
        which = f" for {item['architecture']}" if several else ""
        output.write(printable(f"image {item['name']} imported ({_id(item)}){which}\n"))


def _tool_with(name: str, tools: tuple[str, ...]) -> str:
    """The first of `tools` that has the image."""
    import shutil
    import subprocess

    answers = []
    for tool in tools:
        if shutil.which(tool) is None:
            answers.append(f"{tool} is not installed")
            continue
        argv = [tool, "image", "inspect", "--", name]
        done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
        if done.returncode == 0:
            return tool
        answers.append(f"{tool} says: " + done.stderr.strip().rpartition("\n")[2])
    hint = "build or pull it first, or import an archive: edgek image import FILE"
    if "SUDO_USER" in os.environ:
        hint = f"sudo sees only root's images; try: podman save {name} | sudo edgek image import -"
    raise Failure(f"push image {name}: " + "; ".join(answers), hint)


def _is_id(name: str) -> bool:
    digits = name.removeprefix("sha256:")
    return len(digits) >= 12 and not digits.strip("0123456789abcdef")


def _id(item: dict[str, Any]) -> str:
    return str(item["id"]).removeprefix("sha256:")[:12]


def _quoted(name: str) -> str:
    return quote(name, safe="", errors="replace")

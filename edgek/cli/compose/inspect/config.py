"""`edgek compose config`: prints a project as its files define it. It needs no agent."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import click

from edgek.cli.compose import flags, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.output import formats
from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.api.document import Doc
    from edgek.projects.compose.project import Project

_DIGESTS = "edgek pins each image by itself; `edgek compose images` shows them"
_AS_WRITTEN = "use --no-interpolate to see the variables and env files"


@click.command()
@services.arguments
@click.option("-q", "--quiet", is_flag=True, help="Only check the files.")
@click.option("--services", "listed", flag_value="services", help="List the services.")
@click.option("--volumes", "listed", flag_value="volumes", help="List the volumes.")
@click.option("--networks", "listed", flag_value="networks", help="List the networks.")
@click.option("--images", "listed", flag_value="images", help="List the images.")
@click.option("--profiles", "listed", flag_value="profiles", help="List the profiles.")
@click.option("--format", "form", type=click.Choice(["yaml", "json"]), help="The default is yaml.")
@click.option("--no-interpolate", is_flag=True, help="Leave the variables as they are written.")
@click.option("-o", "--output", metavar="FILE", help="Write to this file.")
@flags.trust_files
@flags.harmless("--no-consistency")
@flags.harmless("--no-normalize")
@flags.refused("--no-path-resolution", hint="paths are always printed whole, so leave it out")
@flags.refused("--no-env-resolution", hint=_AS_WRITTEN)
@flags.refused("--environment", hint=_AS_WRITTEN)
@flags.refused("--variables", hint=_AS_WRITTEN)
@flags.refused("--resolve-image-digests", hint=_DIGESTS)
@flags.refused("--lock-image-digests", hint=_DIGESTS)
@flags.refused("--hash", hint="`edgek diff -f .` shows what has changed", takes_value=True)
@flags.refused("--models", hint="run a model's server as a service")
@click.pass_obj
def config(
    context: ComposeContext,
    names: tuple[str, ...],
    quiet: bool,
    listed: str | None,
    form: str | None,
    no_interpolate: bool,
    output: str | None,
) -> None:
    """Print the project, with its files merged and its variables substituted.

    The result has the passwords of the env files. To see whether edgek can run the project, use
    `edgek validate -f .`.

    The order of the keys and the defaults differ a little from Docker's.
    """
    from edgek.procedures.manifests import one_project
    from edgek.projects.compose.reading import model

    project = one_project.load_to_show(context.choice(names), interpolates=not no_interpolate)
    if quiet:
        return
    doc = model.of(project, names, is_interpolated=not no_interpolate)
    if listed:
        text = "".join(f"{name}\n" for name in _names(listed, project, doc))
    elif form == "json":
        text = json.dumps(doc, indent=2) + "\n"
    else:
        text = formats.documents([doc], "yaml", single=True)
    if output:
        _save(output, text)
    else:
        formats.write(text)


def _names(listed: str, project: Project, doc: Doc) -> list[str]:
    """Return the names of the project's images or profiles, or those in a section of its model."""
    if listed == "profiles":
        return sorted(project.profiles)
    if listed == "images":
        defined = doc["services"].items()
        return [service.get("image") or f"{project.name}-{name}" for name, service in defined]
    return list(doc.get(listed, ()))


def _save(path: str, text: str) -> None:
    """Write text that may have passwords. A new file is for its owner alone. Raises Failure."""
    from edgek.procedures.hosts import local_files

    try:
        with local_files.overwrite(path, 0o600) as file:
            file.write(text.encode())
    except OSError as error:
        raise Failure(f"write {path}: {error.strerror}") from error

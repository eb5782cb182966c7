"""Reads the project of `edgek compose` as `apply` does, but without the manifests beside it.

Every function prints the warnings about the files, and raises Failure with all their errors.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from edgek.api.files.documents import Written
from edgek.client.failure import Failure
from edgek.errors import FieldError, Invalid
from edgek.procedures.manifests import compose
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.manifests.reader import Reader
from edgek.projects.compose.names import Purpose
from edgek.projects.compose.project import Project
from edgek.projects.compose.reading import keys, selection
from edgek.sources import objects


class ProjectChoice(NamedTuple):
    """What the command line says. The reading itself follows the COMPOSE_ variables."""

    reader: Reader
    folder: str  # --project-directory, or that of the first file, or where the search ended
    files: Sequence[str] = ()
    name: str = ""
    profiles: Sequence[str] = ()
    env_files: Sequence[str] = ()
    project_directory: str = ""
    services: Sequence[str] = ()  # Their profiles are enabled too.
    no_deps: bool = False  # Their dependencies are not applied.


def load(choice: ProjectChoice) -> Project:
    """Return the merged project with its active services."""
    reading = _reading(choice, "apply")
    with _reporting(choice.reader) as warnings:
        project = reading.load()
        reading.consent.check_variables(project.variables)
        if reading.consent.has_open_questions():  # The objects may show that nothing is new.
            reading.translate(project, [], dry_run=True)
        warnings += project.warnings
    _check_named(choice, project)
    return project


def load_to_remove(choice: ProjectChoice) -> Project:
    """Return the project for its names alone, without warnings. Show nothing of it."""
    with _reporting(choice.reader):
        return _reading(choice, "delete").load()


def load_to_show(choice: ProjectChoice, *, interpolates: bool) -> Project:
    """Return the project with all its keys, for `compose.reading.model`. This needs no agent."""
    reading = _reading(choice, "render", Purpose.SHOW if interpolates else Purpose.SHOW_WRITTEN)
    with _reporting(choice.reader) as warnings:
        project = reading.load()
        reading.consent.check_variables(project.variables)
        reading.consent.settle()
        warnings += project.warnings
    _check_named(choice, project)
    clashes = project.container_name_clashes()
    if clashes and interpolates:  # Otherwise it has the services of all profiles.
        raise Failure(str(clashes[0].error))
    return project


def _check_named(choice: ProjectChoice, project: Project) -> None:
    """Raise Failure if the command names a service that the files do not have."""
    for service in choice.services:
        if service not in project.defined:
            raise Failure(f"no such service: {service}")


def stated(choice: ProjectChoice, project: Project, *, dry_run: bool = False) -> list[Loaded]:
    """Return the objects of a result of `load`, not yet validated. The Namespace comes first."""
    with _reporting(choice.reader) as warnings:
        written = _reading(choice, "apply").translate(project, warnings, dry_run=dry_run)
    namespace = written[0].value["metadata"]["name"]
    return [Loaded(project.file, it.value, it.place, project=namespace) for it in written]


def validate(choice: ProjectChoice, loaded: Sequence[Loaded]) -> None:
    """Check the objects of `stated` as the agent does, to report each error at its line."""
    from edgek.api import manifest

    with _reporting(choice.reader):
        written = [Written(it.doc, it.place) for it in loaded]
        manifest.load_written(written, loaded[0].file, namespace=loaded[0].project)


def _reading(choice: ProjectChoice, verb: str, purpose: Purpose = Purpose.RUN) -> compose.Reading:
    """Prepare to read the chosen files by the rules of one of edgek's own verbs."""
    choice.reader.trust.verb = verb
    options = objects.ComposeOptions(
        purpose=purpose,
        name=choice.name,
        profiles=choice.profiles,
        services=choice.services,
        no_deps=choice.no_deps,
        env_files=choice.env_files,
        project_directory=choice.project_directory,
    )
    try:
        return compose.Reading(choice.reader, choice.files, choice.folder or ".", options)
    except OSError as error:
        raise Failure(f"read {error.filename}: {error.strerror}") from error


@contextmanager
def _reporting(reader: Reader) -> Iterator[list[FieldError]]:
    """Yield a list for warnings, print them at the end, and turn Invalid into Failure."""
    warnings: list[FieldError] = []
    try:
        yield warnings
    except Invalid as invalid:
        raise Failure("\n".join(map(str, invalid.errors))) from None
    finally:
        only_for_apply = (selection.FILE, selection.ORPHANS)
        for warning in warnings:
            if warning.path not in only_for_apply and warning.hint != keys.BUILD.hint:
                reader.warn([warning])

"""A loaded Compose project, and the files that it is read from."""

from __future__ import annotations

import posixpath
from typing import Any, NamedTuple, Protocol

from edgek.api.machinery.places import TextPosition
from edgek.errors import FieldError
from edgek.util.classes import field, frozen


class Tree(Protocol):
    """Files by the paths that errors show. A path that may not be read raises OSError."""

    def read(self, path: str) -> bytes | None:
        """Return a file's bytes, or None if there is no such file."""

    def names(self, path: str) -> list[str] | None:
        """Returns the entries of a folder, or None if it is not one."""

    def executable(self, path: str) -> bool:
        """Return whether the file's owner may execute it."""


class Password(NamedTuple):
    """A value that a variable has put into the project, and that may be a password."""

    value: str
    variable: str
    is_certain: bool  # It is not merely suggested by a part of the name, as in KEYCLOAK_VERSION.


Passwords = dict[tuple[str, int, int], list[Password]]  # by file, line and column


class Clash(NamedTuple):
    """Two services with one `container_name`."""

    services: tuple[str, str]
    error: FieldError


@frozen
class Project:
    """A Compose project whose files are read and merged.

    `doc` has the active services in Compose's long forms, with the keys and types of `keys.py`.

    Variables are substituted. A service's `env_file` lists the names in its `environment` that came
    from files, and a secret or config that is not external has its bytes in `data`."""

    name: str
    folder: str
    file: str
    doc: dict[str, Any] = field(repr=False)
    place: TextPosition
    warnings: tuple[FieldError, ...] = ()
    passwords: Passwords = field(factory=dict, repr=False)  # of Report
    built: frozenset[str] = frozenset()  # the services that have `build`
    variables: frozenset[str] = frozenset()  # those of the command's environment that it uses
    inputs: tuple[str, ...] = ()  # the files that were read for it
    texts: dict[str, bytes] = field(factory=dict, repr=False)  # its Compose files and env files
    dockerfiles: tuple[str, ...] = ()  # those that `build` names, which need not exist
    options: dict[str, tuple[str, ...]] = field(factory=dict)  # by the flags of `edgek apply`
    environment: dict[str, str] = field(factory=dict, repr=False)  # the values of `variables`
    builds: dict[str, dict[str, Any]] = field(factory=dict, repr=False)  # `build`, by service
    profiles: frozenset[str] = frozenset()  # all that its services name
    defined: frozenset[str] = frozenset()  # all services, also those of other profiles

    def error(self, path: str, message: str, hint: str = "") -> FieldError:
        """Return an error about a key of `doc`, with the key's file, line and column."""
        spot = self.place.find(path)
        return FieldError(path, message, hint, getattr(spot, "file", self.file), *spot)

    def container_name_clashes(self) -> list[Clash]:
        """Return each service whose `container_name` an earlier service has, with that one."""
        owners: dict[str, str] = {}
        clashes = []
        for name, service in self.doc.get("services", {}).items():
            container_name = service.get("container_name", "")
            first = owners.setdefault(container_name, name)
            if container_name and first != name:
                message = f"the service {first} has this container name too"
                error = self.error(f"services.{name}.container_name", message, "rename one")
                clashes.append(Clash((first, name), error))
        return clashes

    def path(self, relative: str) -> str:
        """Return the path of a file that is named relative to the project's folder."""
        return posixpath.normpath(posixpath.join(self.folder, relative))

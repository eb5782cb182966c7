"""Gives and revokes grants of every type, and keeps their record.

A grant is recorded as pending before the host is changed, and again before it is revoked. So the
agent sees only whole grants, and whatever an interruption leaves can be found and removed.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from attrs import evolve

from edgek.api.grant import Grant, host_command
from edgek.host.facts import grant_file
from edgek.host.facts.grant_file import GrantEntry
from edgek.host.install import record
from edgek.host.install.grants import (
    access,
    device,
    docker,
    folder,
    lan,
    monitoring,
    replica_directory,
    share,
    ufw,
)
from edgek.host.install.grants.base import Files, GrantType, reload
from edgek.host.install.grants.replica_directory import Redundant
from edgek.host.install.grants.text import plain
from edgek.host.install.system import InstallError, exclusive
from edgek.host.mounts.folders import Folders
from edgek.util import atomic

FILE = record.FILE.with_name("grants.json")
TYPES = (
    access.HOST_NETWORK,
    access.PRIVILEGED,
    monitoring.HOST_PID,
    monitoring.HOST_MOUNTS,
    monitoring.LOGS,
    share.SHARE,
    device.DEVICE,
    lan.LAN,
    folder.TYPE,
    docker.TYPE,
    ufw.TYPE,
)


def type_of(grant: Grant) -> GrantType:
    for known in TYPES:
        if known.name == grant.type:
            return known
    raise InstallError(f"The grant {grant} is from a newer edgek. Revoke it with that version.")


def recorded() -> list[GrantEntry]:
    try:
        return grant_file.read(FILE)
    except ValueError as error:
        raise InstallError(str(error)) from error


def lacks_docker() -> bool:
    """Return whether Docker is on this host, and the grant `docker` is not. With ufw, the grant
    `ufw` takes its place, and opens less."""
    return docker.is_installed() and not ufw.is_enabled() and not _has(docker.TYPE)


def lacks_ufw() -> bool:
    """Return whether ufw is enabled on this host, and the grant `ufw` is not given."""
    return ufw.is_enabled() and not _has(ufw.TYPE)


def _has(kind: GrantType) -> bool:
    return any(entry.grant.type == kind.name and not entry.pending for entry in recorded())


def give(grant: Grant, secrets: Mapping[Path, str] = {}) -> None:
    """Give, repeat or change a grant. If that fails, the grant is as it was before."""
    with exclusive():
        if not FILE.parent.is_dir():
            raise InstallError("edgek is not installed on this host. Run: sudo edgek install")
        for text in (grant.name, *grant.options.values()):
            plain(text)
        type_of(grant).check(grant, [entry.grant for entry in recorded()])
        replaced = type_of(grant).replaces(grant, [entry.grant for entry in recorded()])
        old = _find(grant)
        if old is not None and old.grant in replaced:
            old = None
        elif old is not None and old.pending:
            _remove(old.grant)
            old = None
        kept = {path: path.read_text() for path in secrets if old and str(path) in old.files}
        whole = [e.grant for e in recorded() if e.grant in replaced and not e.pending]
        try:
            for each in replaced:
                _remove(each)
            _change(grant, secrets)
        except InstallError, OSError:
            with contextlib.suppress(InstallError, OSError):  # Then it stays pending.
                _change(old.grant, kept) if old else _remove(grant)
                for each in whole:
                    _change(each, {})
            raise


def take_back(type: str, name: str, redundant: Redundant = tuple) -> None:
    with exclusive():
        wanted = Grant(type=type, name=name)
        if (entry := _find(wanted)) is None:
            raise InstallError(f"This host has no grant {wanted}. See: edgek host list")
        refuse_last_copies([entry], redundant)
        type_of(wanted).check_revoke(entry.grant)
        _remove(entry.grant)


def refuse_last_copies(entries: Iterable[GrantEntry], redundant: Redundant) -> None:
    """Raise InstallError if one of these grants holds data that edgek may have nowhere else."""
    for granted in Folders(entry.grant for entry in entries if not entry.pending):
        replica_directory.refuse_last_copies(granted, redundant)


def repair(report: Callable[[str], None]) -> None:
    """Apply each grant again, as this version does it, and remove the unfinished ones. The caller
    holds the lock. A failure is only reported, because the agent must start all the same."""
    try:
        entries = recorded()
    except InstallError as error:
        report(f"Pods get no grants: {error}")
        return
    for entry in entries:
        grant = entry.grant
        try:
            if entry.pending:
                report(f"Removing the unfinished grant {grant}")
                _remove(grant)
            else:
                _change(grant, {})
        except (InstallError, OSError) as error:
            report(f"The grant {grant} could not be repaired: {error}")


def programs() -> dict[Path, bytes]:
    """Return the content of the grants' services and udev rules, which name edgek's modules."""
    found = {}
    with contextlib.suppress(InstallError):  # `repair` reports a damaged record.
        for path in map(Path, _all_files()):
            if path.suffix in (".service", ".rules") and path.is_file():
                found[path] = path.read_bytes()
    return found


def rename_modules(venv: Path) -> None:
    """Replace the name `edgek.install` in those files, which this version lacks, if the installed
    one has the new name too. The grants then work with either version, also after a power cut."""
    if any(venv.glob("lib/python*/site-packages/edgek/host/install")):
        old, new = b" -m edgek.install.", b" -m edgek.host.install."
        put_back({path: it.replace(old, new) for path, it in programs().items() if old in it})


def put_back(contents: Mapping[Path, bytes]) -> None:
    """Give these files that content, as for a version whose modules have other names."""
    for path, content in contents.items():
        if path.is_file():  # An unfinished grant has been removed.
            atomic.write(path, content, mode=0o644)
    reload([str(path) for path in contents])


def take_back_all(report: Callable[[str], None]) -> None:
    """The caller holds the lock."""
    for entry in reversed(recorded()):
        report(f"Revoking the grant {entry.grant}")
        _remove(entry.grant)


def _change(grant: Grant, secrets: Mapping[Path, str]) -> None:
    kind, old = type_of(grant), _find(grant)
    if old is not None and old.grant != grant and not kind.grows:
        _update(old.grant, pending=True)
        kind.revoke(old.grant)
    if old is None or old.grant != grant:
        _update(grant, pending=None if old and kind.grows else True)  # Its pods keep it meanwhile.
    files = Files(lambda path: _update(grant, made=path), _all_files)
    for path, secret in secrets.items():
        files.write(path, secret, 0o600)
    kind.apply(grant, files)
    _update(grant, pending=False)


def _remove(grant: Grant) -> None:
    kind, entry = type_of(grant), _update(grant, pending=True)
    try:
        kind.revoke(grant)
    except (InstallError, OSError) as error:
        again = host_command("revoke", *filter(None, (grant.type, grant.name)))
        raise InstallError(f"{error}\nPods no longer get this grant. To finish: {again}") from error
    others = [each for each in recorded() if each != entry]
    for path in sorted(set(entry.files).difference(*(e.files for e in others)), reverse=True):
        if path.endswith("/"):
            with contextlib.suppress(OSError):  # What others have put there stays.
                Path(path).rmdir()
        else:
            Path(path).unlink(missing_ok=True)
    reload(entry.files)
    grant_file.write(FILE, others)


def _find(grant: Grant) -> GrantEntry | None:
    return next((entry for entry in recorded() if str(entry.grant) == str(grant)), None)


def _all_files() -> set[str]:
    return {path for entry in recorded() for path in entry.files}


def _update(grant: Grant, *, pending: bool | None = None, made: str = "") -> GrantEntry:
    entries = {str(entry.grant): entry for entry in recorded()}
    old = entries.get(str(grant))
    new = evolve(old, grant=grant) if old else GrantEntry(grant)
    if pending is not None:
        new = evolve(new, pending=pending)
    if made and made not in new.files:
        new = evolve(new, files=(*new.files, made))
    if new != old:
        grant_file.write(FILE, (entries | {str(grant): new}).values())
    return new

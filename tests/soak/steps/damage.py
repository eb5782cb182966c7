"""Steps in which a file of a restore point or a replica is damaged on its disk."""

import os

from tests.soak import waiting
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import points
from tests.soak.steps.catalog import step

WAYS = ("truncate", "remove", "chown")
CHECK = "protect --check --timeout 4m"


def _is_checked(owner: Owner) -> bool:
    """Return whether the hosts check copies, and nothing holds up a point or a pass."""
    is_at_rest = owner.is_well() and not owner.put_off
    return is_at_rest and points.knows_data(owner) and not owner.on_release


@step(8, _is_checked, WAYS, can_be_struck=False)
def damage_point(owner: Owner, way: str) -> None:
    """Damage a new point. It must be told and refused, and the next one must restore whole."""
    points.take_point(owner)
    damaged = owner.points.pop()
    name = _damage(owner, owner.data_node(), f"snapshot-*-{damaged.name}", way)
    if name:
        _must_name(owner, CHECK, name)
        _must_name(owner, f"project restore ledger {damaged.name} --yes", name)
    points.take_point(owner)
    owner.must(f"project delete-point ledger {damaged.name} --yes")
    owner.must(CHECK)
    points.go_to(owner, owner.points[-1], owner.points[-1].name)


@step(8, lambda owner: _is_checked(owner) and "replica" in owner.shape, WAYS, can_be_struck=False)
def damage_replica(owner: Owner, way: str) -> None:
    """Damage the replica. It must be told, and a later pass must mend it."""
    owner.must(CHECK)
    name = _damage(owner, owner.spare_node(), "replica-*", way)
    if name:
        _must_name(owner, CHECK, name)
    if not waiting.until(lambda: owner.edgek(CHECK).ok):
        owner.judge([Violation(9, "not-mended", f"the replica's {name} stays damaged")])


def _damage(owner: Owner, node: str, copy: str, way: str) -> str:
    """Damage the copy's oldest upload, and return its name, or "" if the copy has none."""
    uploads = [
        path
        for data in owner.hosts.copies(node, copy)
        for path in data.rglob("*")
        if path.is_file() and path.stat().st_size and not path.name.startswith("ledger.db")
    ]
    if not uploads:
        return ""
    file = min(uploads, key=lambda path: path.stat().st_mtime_ns)
    status = file.stat()
    content = file.read_bytes()
    file.unlink()  # Other points share the file, and must stay as they are.
    if way != "remove":
        file.write_bytes(b"" if way == "truncate" else content)
        os.chown(file, status.st_uid + (way == "chown"), status.st_gid)
        file.chmod(status.st_mode)
        os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))
    owner.log(f"{node}: {way} {file}")
    return file.name


def _must_name(owner: Owner, command: str, name: str) -> None:
    done = owner.edgek(command)
    if done.ok or name not in done.out + done.err:
        owner.judge([Violation(9, "damage-untold", f"edgek {command} does not name {name}")])

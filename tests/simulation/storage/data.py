"""Records the writes that pods made to their volumes, and checks what becomes of them.

last copy   edgek removes no write that no other disk has. A person may purge it, or it expires
            after its least time in the trash, unless it is the newest data of a lost claim
back        a claim's epoch never falls, and a volume that neither a person nor a policy chose has
            all the writes of the one before it
silent      each write that a claim lacks is in the time span of a loss that a person was shown
kept        and it is in a volume, a folder, a copy that edgek lists or a backup, unless an
            accident, a person or the end of its retention took the last of those
half        nothing starts on a folder, or copies it, while a restore has written only a part
folder      edgek neither removes nor renames a person's folder, and rewrites none that is mounted
writers     a pod stops once its node knows that its volume is no longer the claim's
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from contextvars import ContextVar
from typing import TYPE_CHECKING

from attrs import define, frozen

from edgek.api.cluster import Member
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.stored import failovers
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Create, Replace, Write
from edgek.controllers.claims import replicas
from edgek.controllers.storage import losses
from edgek.host.mounts.folders import REPLICAS
from edgek.storage.copies.interface import SNAPSHOT_PREFIX
from edgek.storage.layout.on_disk import REMOVING, TRASH
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent, Machine
    from tests.simulation.cluster.pods import Container
    from tests.simulation.cluster.world import ClusterWorld

REQUEST = ContextVar("request", default="")  # "METHOD last-part-of-the-path" of a person's command
REMOVALS = ("DELETE snapshot", "POST purge", "DELETE trash")
WRITING = "begins to overwrite a folder"  # ends a line of the trace
WRITE_S = 30.0  # between two writes of a pod, on average
LEAST_S, KEEP_S = 300.0, 900.0  # in the trash; they are an hour and a day outside the simulation
STOP_S = 45.0  # A node may be paused several times in a row.
SLACK_S = 2.0  # Losses are told in whole seconds.
# Where a person can get at data: a backup or a static volume, a folder, a volume or an orphan, the
# trash, a snapshot or a replica. A draft, or the copy that a move or a restore works with, is not.
LISTED = re.compile(
    rf"/[^/]+/([^/]+|project/[^/]+|(state/volumes|project/{REPLICAS})/"
    r"([^./][^/]*|\.edgek/trash/[^/]+"
    rf"|\.edgek/copies/({SNAPSHOT_PREFIX}|{replicas.PREFIX})[^/]+/\d+/data))"
)


@frozen
class Mount:
    claim: ObjectKey
    claim_uid: str
    volume: str
    path: str


@define
class Written:
    claim_uid: str
    volume: str
    node: str
    at: float  # by its host's clock
    clock_s: float  # by how much that was wrong
    erased: bool = False  # as if the application had deleted it


class Data:
    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.writes: list[Written] = []  # The index is a write's number.
        self.clocks_jumped = -1.0  # when a clock last was wrong
        self._open = defaultdict[str, set[int]](set)  # by claim uid: those not known to be lost
        self._expected = defaultdict[str, set[int]](set)  # by volume name
        self._shown = defaultdict[str, list[losses.Loss]](list)  # by claim uid
        self._destroyed: set[int] = set()  # writes whose last listed copy went for a good reason
        self._half: set[str] = set()  # folders that a restore has begun to overwrite
        self._trashed: dict[str, float] = {}  # the path of an entry -> since when
        self._superseded: dict[Container, tuple[Agent, float]] = {}

    # --- pods ------------------------------------------------------------------------------------

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        highest = agent.machine.epochs.get(mount.claim_uid, 0)
        if volume.epoch() < highest:
            raise Broken(f"back: {agent.name} mounts {mount.volume} after epoch {highest}")
        self.check_whole(directory := agent.machine.drive.real(mount.path), "a pod")
        found = drive.read(directory)
        if _is_followed(volume) and (missing := self._expected[mount.volume] - found):
            raise Broken(f"back: nobody chose {mount.volume}, which lacks {self._told(missing)}")
        self._expected[mount.volume] = found

    def keep_writing(self, machine: Machine, box: Container) -> None:
        """It writes as long as it runs, also without an agent."""
        if machine.containers.get(box.uid) is box:
            self.write(machine, box)
            wait_s = self.world.rng.expovariate(1 / WRITE_S)
            self.world.net.after(wait_s, lambda: self.keep_writing(machine, box), machine.place)

    def write(self, machine: Machine, box: Container) -> None:
        for mount in box.mounts:
            directory, number = machine.drive.real(mount.path), len(self.writes)
            if machine.drive.free and os.path.isdir(directory):
                at = machine.drive.wall()
                drive.fill(directory, [number], at, "a")
                self.writes.append(
                    Written(mount.claim_uid, mount.volume, machine.name, at, machine.clock_s)
                )
                self._open[mount.claim_uid].add(number)
                self._expected[mount.volume].add(number)

    def check_stopped(self, agent: Agent) -> None:
        for box in agent.machine.containers.values():
            if not any(self._is_superseded(agent, mount) for mount in box.mounts):
                self._superseded.pop(box, None)
                continue
            if self._superseded.get(box, (None,))[0] is not agent:
                self._superseded[box] = agent, agent.now
            if agent.now > self._superseded[box][1] + STOP_S:
                raise Broken(f"writers: {box.key.name} on {agent.name} still uses {box.mounts}")

    def _is_superseded(self, agent: Agent, mount: Mount) -> bool:
        volume = agent.snapshot.get(PersistentVolume, "", mount.volume)
        highest = agent.machine.epochs.get(mount.claim_uid, 0)
        return volume is not None and volume.epoch() < highest

    # --- switches --------------------------------------------------------------------------------

    def seen(self, agent: Agent, volume: PersistentVolume) -> None:
        epochs, uid = agent.machine.epochs, volume.claim_uid()
        epochs[uid] = max(epochs.get(uid, 0), volume.epoch())

    def committed(self, agent: Agent, write: Write) -> None:
        """The agent's snapshot does not show the write yet."""
        if write.key.kind != PersistentVolume.KIND or not isinstance(write, Create | Replace):
            return
        marks = write.doc["metadata"].get("annotations") or {}
        ref, name = write.doc["spec"].get("claimRef") or {}, write.key.name
        claim = agent.snapshot.get(PersistentVolumeClaim, "default", ref.get("name", ""))
        epoch = int(marks.get(pv.EPOCH, 1))
        if isinstance(write, Create):
            self._expected[name] = set()
        if claim is None or epoch <= max(1, claims.epoch_of(claim, agent.snapshot)):
            return
        before = claims.volumes_of(claim, agent.snapshot)
        had = {number for volume in before for number in self._held_by(volume)}
        policy = marks.get(pv.FROM_COPY, "").startswith(replicas.PREFIX) and any(
            each.spec.auto_promote for each in replicas.replicas_of(claim.key, agent.snapshot)
        )
        member = agent.snapshot.get(Member, "", agent.name)
        orders = failovers.orders_of(member) if member else ()
        policy = policy or any(claim.key.name in o.volumes and not o.is_done for o in orders)
        deleted = any(volume.metadata.uid in self.world.ledger.released for volume in before)
        placed = [v for v in before if pv.INTO_FOLDER in v.metadata.annotations]
        if placed and pv.PROVISIONED_BY not in marks:  # The folder must have what was chosen.
            self._expected[name] = had | drive.read(agent.machine.drive.real(placed[0].path()))
        elif REQUEST.get() == "POST rollback":  # It says itself where the replaced data is.
            self._open[claim.metadata.uid] -= had
        elif not (REQUEST.get() or policy or deleted):
            self._expected[name] |= had

    def _held_by(self, volume: PersistentVolume) -> set[int]:
        """Return the writes that a successor of the volume must have.

        Each side of a partition can give a static volume a node, and so a directory, of its own.
        What stays on the node that loses is checked by `rest`, as every other loss is.
        """
        if _is_followed(volume) or not volume.node():
            return self._expected[volume.metadata.name]
        return self._read(volume)

    def _read(self, volume: PersistentVolume) -> set[int]:
        return drive.read(self.world.machines[volume.node()].drive.real(volume.path()))

    def shown(self, claim: PersistentVolumeClaim, *printed: losses.Loss) -> None:
        """A person reads about the claim's losses, in its verdict and in a command's output."""
        self._shown[claim.metadata.uid] += (*losses.of(claim), *printed)

    def rest(self) -> None:
        """All stores are equal, and everything is Settled."""
        world, ledger = self.world, self.world.ledger
        forgot = any(at > ledger.rested for at in ledger.store_lost.values())
        snapshot, kept = world.agents[0].snapshot, defaultdict[str, set[int]](set)
        for claim in snapshot.list(PersistentVolumeClaim):
            uid, volume = claim.metadata.uid, claims.volume_of(claim, snapshot)
            if volume is None or not volume.node():
                continue
            found = self._read(volume)
            if not _is_followed(volume):  # Its own directory is the business of those who made it.
                found |= {n for n in self._open[uid] if self.writes[n].node == volume.node()}
            silent = {n for n in self._open[uid] - found if not self._was_told(self.writes[n])}
            if silent and not forgot:
                raise Broken(
                    f"silent: {claim.key} is Settled on {volume.metadata.name} without "
                    f"{self._told(silent)}; shown: {self._shown[uid]}"
                )
            missing = {n for n in self._open[uid] - found if not self.writes[n].erased}
            if (missing := missing - self._destroyed) and (missing := missing - self._listed()):
                raise Broken(f"kept: {claim.key} lacks {self._told(missing)}, which no copy has")
            kept[uid] = self._open[uid] & found
        self._open = kept
        self._shown.clear()
        known = {claim.metadata.uid for claim in snapshot.list(PersistentVolumeClaim)}
        for machine in world.staying:  # A claim that was lost with a store may get its uid again.
            machine.epochs = {uid: n for uid, n in machine.epochs.items() if uid in known}

    def _was_told(self, write: Written) -> bool:
        shown = self._shown[write.claim_uid]
        is_time_wrong = write.clock_s or self.clocks_jumped > self.world.ledger.rested
        if write.erased or (shown and is_time_wrong):
            return True
        return any(loss.since - SLACK_S <= write.at <= loss.until + SLACK_S for loss in shown)

    # --- disks -----------------------------------------------------------------------------------

    def emptied(self, directory: str) -> None:
        """The files of a volume are about to be removed, as by its own application."""
        for number in drive.read(directory):
            self.writes[number].erased = True
        self._expected[os.path.basename(directory)].clear()

    def destroying(self, tree: str) -> None:
        """The tree is about to be removed, for a reason for which edgek is not to blame."""
        if going := {number for _, writes in drive.contents(tree) for number in writes}:
            self._destroyed |= going - self._listed(outside=tree)

    def _listed(self, outside: str = "-") -> set[int]:
        top = self.world.directory
        return {
            number
            for place, writes in drive.contents(top)
            if LISTED.fullmatch(place.removeprefix(top).replace("/unmounted/", "/state/volumes/"))
            and not f"{place}/".startswith(f"{outside}/")
            for number in writes
        }

    def check_whole(self, directory: str, user: str) -> None:
        if directory in self._half:
            raise Broken(f"half: {user} uses {directory.removeprefix(self.world.directory)}")

    def overwriting(self, machine: Machine, folder: str) -> None:
        """A restore is about to replace the files of a folder."""
        mounts = (mount for box in machine.containers.values() for mount in box.mounts)
        if any(machine.drive.real(mount.path) == folder for mount in mounts):
            raise Broken(f"folder: {machine.name} rewrites a folder that a pod has mounted")
        last = drive.read(folder) - self._outside(self.world.directory, folder)
        if last and folder not in self._half:
            raise Broken(f"last copy: {machine.name} overwrites a folder with {self._told(last)}")
        self._half.add(folder)
        self.world.note(f"{machine.name} {WRITING}")

    def overwritten(self, folder: str) -> None:
        self._half.remove(folder)

    def checked_by_hand(self) -> None:
        """A person was told that files may be missing in a folder, and goes on with it."""
        self._half.clear()

    def _check_no_folder(self, machine: Machine, tree: str) -> None:
        folders = machine.drive.real(drive.FOLDERS)
        is_edgeks = tree.startswith(f"{folders}/{REPLICAS}/")
        if not is_edgeks and os.path.commonpath((tree, folders)) in (tree, folders):
            raise Broken(f"folder: {machine.name} takes {tree.removeprefix(machine.drive.home)}")

    def renaming(self, machine: Machine, source: str, target: str) -> None:
        is_mounted = any(
            machine.drive.real(mount.path) == source
            for box in machine.containers.values()
            for mount in box.mounts
        )
        if is_mounted or f"/{REPLICAS}/{TRASH}/" not in target:  # A stale folder may go there.
            self._check_no_folder(machine, source)
        now, name = self.world.net.now, os.path.basename(source)
        if f"/{TRASH}/" in target:
            self.world.note(f"{machine.name} moves {name} into the trash")
            self._trashed[target] = now
            self.world.ledger.trashed(machine.agent, name)
        elif f"/{REMOVING}/" in target:
            self.world.note(f"{machine.name} removes {name} from the trash")
            since = self._trashed.pop(source, now)
            self._check_removal(machine, source, has_expired=now >= since + LEAST_S - SLACK_S)

    def removing(self, machine: Machine, tree: str) -> None:
        self._check_no_folder(machine, tree)
        if REMOVING not in tree:
            self._check_removal(machine, tree, has_expired=False)

    def _check_removal(self, machine: Machine, tree: str, *, has_expired: bool) -> None:
        going = {number for _, writes in drive.contents(tree) for number in writes}
        if has_expired or REQUEST.get() in REMOVALS:
            self.destroying(tree)
        if not going or REQUEST.get() in REMOVALS:
            return
        beside = os.path.dirname(tree)  # It is cheap to look at the next generation first.
        last = going - (renewed := self._outside(beside, tree))
        is_small_change = os.path.basename(tree).isdigit() and 2 * len(renewed) >= len(going)
        if is_small_change:  # A pass may follow deletions, unless they took most of the volume.
            last = {number for number in last if not self.writes[number].erased}
        if last:
            last -= self._outside(self.world.directory, tree)
        if last and (not has_expired or self._is_needed(machine.agent, last)):
            path = tree.removeprefix(machine.drive.volumes)
            raise Broken(f"last copy: {machine.name} removes {path} with {self._told(last)}")

    def _outside(self, around: str, tree: str) -> set[int]:
        return {
            number
            for place, writes in drive.contents(around)
            if not f"{place}/".startswith(f"{tree}/") and REMOVING not in place
            for number in writes
        }

    def _is_needed(self, agent: Agent, last: set[int]) -> bool:
        """Return whether the agent knows that the claim has no volume, and this has its newest."""
        uid, snapshot = self.writes[max(last)].claim_uid, agent.snapshot
        claim = next(
            (c for c in snapshot.list(PersistentVolumeClaim) if c.metadata.uid == uid), None
        )
        if claim is None or claims.volumes_of(claim, snapshot):
            return False
        every = self._outside(self.world.directory, "-")
        return max(last) == max(n for n in every if self.writes[n].claim_uid == uid)

    def _told(self, numbers: set[int]) -> str:
        return f"{len(numbers)} writes, the last being {self.writes[max(numbers)]}"


def _is_followed(volume: PersistentVolume) -> bool:
    """A static volume that people made by hand goes from claim to claim, with its files."""
    return volume.is_provisioned() or volume.path().startswith(drive.FOLDERS)

"""Single accidents with data, and what people do about them. Most checks are in `data.py`."""

from __future__ import annotations

from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.cluster.cache import claims
from edgek.controllers.storage import losses
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect, fair, isolate
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.storage import drive, terminal

PASS_S = 70.0  # A replica has made another pass by then, and the disks were checked.
PROMOTE = "edgek volume recover notes --from replica"
FORCE = f"{PROMOTE} --force"


def dead_disk(seed: int) -> None:
    """A volume's disk dies on a live host, and people follow the advice."""
    world, source, _, _ = _replicated(seed)
    world.operators.keepers.kill_disk(source)
    world.net.run(PASS_S)
    world.calm()
    expect(_volume(world.agents[0]).epoch() > 1, "the claim has no new volume")


def recovery_from_a_live_host(seed: int) -> None:
    """That host stops the pod, so going back to the replica needs no force."""
    world, source, holder, _ = _replicated(seed)
    _do(source, "edgek volume recover notes --from replica --yes")
    world.calm()
    expect(_volume(holder.agent).node() == holder.name, "the claim is not on the replica's host")


def dead_disk_with_a_policy(seed: int) -> None:
    world, source, holder, _ = _replicated(seed, automatic=True)
    world.operators.keepers.kill_disk(source)
    world.net.run(2 * PASS_S)
    expect(_volume(holder.agent).node() == holder.name, "the replica is not promoted")
    world.calm()


def cut_off_with_a_policy(seed: int) -> None:
    """The replica is promoted, but only after the pod's lease has ended it."""
    world, source, holder, _ = _replicated(seed, automatic=True)
    isolate(world, source.agent)
    world.net.run(PASS_S, until=lambda: _volume(holder.agent).node() == holder.name)
    expect(_volume(holder.agent).node() == holder.name, "the replica is not promoted")
    expect(not source.containers, "the old host still runs the pod")
    world.calm()


def volume_lost_behind_a_partition(seed: int, for_s: float = PASS_S + SEEN_S) -> None:
    """The old host writes on after a forced promotion, and then loses the volume."""
    world, source, holder, _ = _replicated(seed)
    isolate(world, source.agent)
    world.net.run(SEEN_S)
    _do(holder, FORCE)
    world.net.run(SEEN_S)
    _write(world, source)
    world.operators.keepers.remove_directory(source, _volume(source.agent).key.name)
    world.net.run(for_s)
    world.calm()


def volume_lost_just_before_a_reunion(seed: int) -> None:
    """The old host has not noticed that yet, so its pod still runs."""
    volume_lost_behind_a_partition(seed, 0.0)


def disk_and_pod_lost_behind_a_partition(seed: int) -> None:
    """At the reunion, neither a file nor a pod shows that the old host has written on."""
    world, source = _written_on_and_lost(seed)
    (box,) = source.containers.values()
    _do(source, f"edgek delete pod/{box.key.name} --wait=false")
    world.net.run(SEEN_S)
    expect(not source.containers, "the old host still runs the pod")
    world.calm()


def disk_and_power_lost_behind_a_partition(seed: int) -> None:
    """Nor does the agent's memory."""
    world, source = _written_on_and_lost(seed)
    world.stop(source, power=True)
    world.net.run(SEEN_S)
    world.calm()


def dead_host_returns_without_its_disk(seed: int) -> None:
    """It wrote nothing after the promotion, so it reports no loss. An earlier cut is over."""
    world, source, holder, _ = _replicated(seed)
    isolate(world, source.agent)
    world.net.run(SEEN_S)
    world.heal_links()
    world.net.run(2 * SEEN_S)
    world.stop(source, power=True)
    world.operators.keepers.kill_disk(source)
    world.net.run(SEEN_S)
    _do(holder, FORCE)
    world.net.run(SEEN_S)
    world.start(source)
    world.net.run(PASS_S)
    (claim,) = holder.agent.snapshot.list(PersistentVolumeClaim)
    expect(len(losses.of(claim)) == 1, f"the claim has these losses: {losses.of(claim)}")
    world.calm()


def claim_deleted_after_its_disk(seed: int) -> None:
    """The replica is all that is left."""
    world, source, holder, _ = _replicated(seed)
    world.operators.keepers.remove_directory(source, _volume(source.agent).key.name)
    _do(source, "edgek delete deployment/notes pvc/notes --wait=false")
    world.calm()
    refusal = terminal.run(source.agent, "edgek volume undelete notes").failure
    _do(source, refusal.partition("To take a replica")[2].splitlines()[1])
    expect(bool(_content(world, holder.agent)), "the claim is empty")


def move_undone(seed: int) -> None:
    """The target confirms a move and is cut off. People go back, and then the target returns."""
    world, source, _, target = _replicated(seed)
    _do(source, f"edgek volume move notes {target.name} --no-wait")
    world.net.run(SEEN_S, until=lambda: _volume(target.agent).node() == target.name)
    isolate(world, target.agent)
    world.net.run(SEEN_S)
    new = _volume(source.agent)
    expect(FROM_COPY in new.metadata.annotations, "the source has heard of the confirmation")
    expect(bool(target.containers), "the target does not run the pod")
    _do(source, f"edgek delete pv {new.key.name} --wait=false")
    world.net.run(SEEN_S)
    expect(bool(source.containers), "the source does not run the pod again")
    world.calm()


def promoted_on_a_minority(seed: int) -> None:
    """The old host boots with a majority that never heard of the promotion."""
    world, source, holder, third = _replicated(seed)
    for machine in (source, third):
        world.stop(machine, power=True)
    world.net.run(SEEN_S)
    _do(holder, FORCE)
    world.net.run(SEEN_S)
    world.stop(holder, power=True)
    for machine in (source, third):
        world.start(machine)
    world.net.run(PASS_S)
    expect(bool(source.containers), "the majority does not run the pod")
    world.calm()


def restore_on_a_short_disk(seed: int) -> None:
    """A replaced volume stays in the trash for a while, although its disk is short of space."""
    world, source, _, _ = _replicated(seed)
    _do(source, "edgek volume snapshot notes monday")
    _write(world, source)
    replaced = _volume(source.agent).key.name
    _do(source, "edgek volume recover notes --from monday --yes")
    world.operators.keepers.follow(source.agent, everything=True)  # It dismisses the loss.
    _do(source, f"edgek delete pv {replaced} --wait=false")
    world.operators.keepers.fill(source, 1 << 29)
    world.net.run(2 * PASS_S)
    world.calm()


def emptied_volume(seed: int) -> None:
    world, source, _, _ = _replicated(seed)
    world.operators.keepers.empty(source, _volume(source.agent).key.name)
    world.net.run(2 * PASS_S)
    expect(bool(world.operators.keepers.follow(source.agent)), "nothing is reported")
    world.calm()


def promotion_after_a_power_cut(seed: int) -> None:
    """The writes since the last pass are lost."""
    world, source, holder, _ = _replicated(seed)
    _write(world, source)
    world.stop(source, power=True)
    world.net.run(SEEN_S)
    _do(holder, FORCE)
    world.calm()


def promotion_after_a_shutdown(seed: int) -> None:
    """The last pass has everything, so no force is needed and nothing is lost."""
    world, source, holder, _ = _replicated(seed)
    world.shut_down(source, 3 * SEEN_S)
    world.net.run(SEEN_S)
    written = set(range(len(world.data.writes)))
    said = terminal.run(holder.agent, PROMOTE)
    expect("Nothing is lost" in said.output, f"`{PROMOTE}` ends with {said}")
    expect(_content(world, holder.agent) >= written, "the copy is not final")
    world.calm()


def promotion_after_the_leases(seed: int) -> None:
    """The pod's lease has ended it, so a person needs no force."""
    world, source, holder, _ = _replicated(seed, automatic=True)
    (replica,) = holder.agent.snapshot.list(VolumeReplica)
    by_hand = """-p '{"spec": {"autoPromote": null}}'"""
    _do(holder, f"edgek patch vr/{replica.key.name} {by_hand}")
    isolate(world, source.agent)
    world.net.run(PASS_S)
    _do(holder, PROMOTE)
    expect(_volume(holder.agent).node() == holder.name, "the replica is not promoted")
    expect(not source.containers, "the old host still runs the pod")
    world.calm()


def late_disk(seed: int) -> None:
    """The pod waits for a disk that is mounted long after the boot."""
    world, source, _, _ = _replicated(seed)
    world.stop(source, power=True)
    world.operators.keepers.delay_disk(source, PASS_S)
    world.start(source)
    world.net.run(PASS_S + SEEN_S)
    world.calm()
    expect(_volume(source.agent).epoch() == 1, "the claim has left its volume")


def node_removed(seed: int) -> None:
    world, source, holder, _ = _replicated(seed)
    world.remove(source, holder.agent)
    world.calm()
    expect(bool(_content(world, holder.agent)), "the claim is empty")


TRIALS = (
    dead_disk,
    recovery_from_a_live_host,
    dead_disk_with_a_policy,
    cut_off_with_a_policy,
    volume_lost_behind_a_partition,
    volume_lost_just_before_a_reunion,
    disk_and_pod_lost_behind_a_partition,
    disk_and_power_lost_behind_a_partition,
    dead_host_returns_without_its_disk,
    claim_deleted_after_its_disk,
    move_undone,
    promoted_on_a_minority,
    restore_on_a_short_disk,
    emptied_volume,
    promotion_after_a_power_cut,
    promotion_after_a_shutdown,
    promotion_after_the_leases,
    late_disk,
    node_removed,
)


def _replicated(seed: int, **how: bool) -> tuple[ClusterWorld, Machine, Machine, Machine]:
    """Return a world, the host of a volume, that of its replica, and the third."""
    world, (n1, _, _) = fair(seed)
    world.operators.apply(n1, *manifests.replicated("notes", **how))
    world.net.run(SEEN_S)
    source = world.machines[_volume(n1).node()]
    for _ in range(20):
        _write(world, source)
    world.net.run(PASS_S)
    (replica,) = n1.snapshot.list(VolumeReplica)
    holder = world.machines[replica.status.copy.node]
    (third,) = (machine for machine in world.staying if machine not in (source, holder))
    return world, source, holder, third


def _written_on_and_lost(seed: int) -> tuple[ClusterWorld, Machine]:
    """Return a world and its cut-off host, which wrote after a promotion and then lost its disk."""
    world, source, holder, _ = _replicated(seed)
    isolate(world, source.agent)
    world.net.run(SEEN_S)
    _do(holder, FORCE)
    world.net.run(SEEN_S)
    _write(world, source)
    world.operators.keepers.kill_disk(source)
    return world, source


def _write(world: ClusterWorld, machine: Machine) -> None:
    (box,) = machine.containers.values()
    world.data.write(machine, box)


def _volume(agent: Agent) -> PersistentVolume:
    (claim,) = agent.snapshot.list(PersistentVolumeClaim)
    return claims.volume_of(claim, agent.snapshot)


def _content(world: ClusterWorld, agent: Agent) -> set[int]:
    volume = _volume(agent)
    return drive.read(world.machines[volume.node()].drive.real(volume.spec.host_path.path))


def _do(machine: Machine, command: str) -> None:
    failure = terminal.run(machine.agent, command).failure
    expect(not failure, f"`{command}` fails: {failure}")

"""Fencing leases as pods feel them: what `edgek/cluster/fencing` promises, without its packets.

An identity is granted to one pod at a time, by a majority of the machines that the pod's machine
reaches; a pod that is not renewed is killed at the end of its lease, whatever its agent does.
(`fencing/world.py` shows that the real cores keep these promises.)
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.simulation.controllers.host import Broken

if TYPE_CHECKING:
    from tests.simulation.cluster.world import ClusterWorld

LEASE_S = 15.0
EVERY_S = 0.5


class Leases:
    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self._holders: dict[str, tuple[str, float]] = {}  # identity -> uid, until
        self.seats: dict[str, int] = {}  # Deployment -> how many of its pods may run at once
        self._is_kept = False  # Leases are renewed and enforced from the first grant on.

    def watch(self, deployment: str, seats: int) -> None:
        """Count its pods from now on."""
        self.seats[deployment] = seats

    def _keep_often(self) -> None:
        self.keep()
        self.world.net.after(EVERY_S, self._keep_often)

    def grant(self, place: str, identity: str, uid: str) -> float:
        """Until when the pod may run there; 0: not at all."""
        now, net = self.world.net.now, self.world.net
        places = [m.place for m in self.world.staying]
        heard = [p for p in places if net.reaches(place, p) and net.reaches(p, place)]
        holder, until = self._holders.get(identity, (uid, 0.0))
        if 2 * len(heard) <= len(places) or (holder != uid and until > now):
            return 0.0
        self._holders[identity] = uid, now + LEASE_S
        if not self._is_kept:
            self._is_kept = True
            net.after(EVERY_S, self._keep_often)
        return now + LEASE_S

    def release(self, identity: str, uid: str) -> None:
        if self._holders.get(identity, ("", 0.0))[0] == uid:
            del self._holders[identity]

    def keep(self) -> None:
        for machine in self.world.machines.values():
            for uid, box in list(machine.containers.items()):
                if not box.identity:
                    continue
                if machine.agent is not None:
                    box.until = self.grant(machine.place, box.identity, uid) or box.until
                if box.until > self.world.net.now:
                    continue
                self.world.note(f"the fencer of {machine.name} kills {box.key.name}")
                del machine.containers[uid]
                if machine.agent is not None:
                    machine.agent.wake()

    def check(self) -> None:
        """As a pod starts. Counts by name: one that runs without a lease counts as well."""
        now = self.world.net.now
        for deployment, seats in self.seats.items():
            running = [
                f"{box.key.name} on {machine.name} ({box.identity or 'no lease'})"
                for machine in self.world.machines.values()
                for box in machine.containers.values()
                if box.key.name.startswith(f"{deployment}-") and box.until > now
            ]
            if len(running) > seats:
                raise Broken(f"twice: more than {seats} run: {', '.join(running)}")

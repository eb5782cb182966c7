"""Simulated people who look after data, and the accidents of its disks.

They use the real `edgek` command on any host. When something is wrong, they do what the messages
advise, and nothing else. Advice that they do not know, or that edgek does not, is a violation.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PLACING, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.cluster.cache import claims
from edgek.controllers.claims import replicas
from edgek.controllers.claims.folders import why_unfinished
from edgek.controllers.partition.home import home_of
from edgek.controllers.settled import UNSETTLED
from edgek.controllers.storage.losses import BEGINNING, Loss
from edgek.status.behaviours import registry as behaviours
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent, Machine
    from tests.simulation.cluster.world import ClusterWorld

COMMAND = re.compile(r"`((?:edgek|sudo) [^`]+)`|(?<!`)\b(edgek volume \w+ [\w/-]+)$")
PROJECT_REMEDY = re.compile(r"`edgek (?:node failover|project dismiss) [^`]+`")
ACCEPTED = re.compile(r"accepted the loss of any writes (?:from (\S+) to|until) (\S+)")
READING = (
    "edgek why",
    "edgek help",
    "edgek members",
    "edgek get",
    "edgek status",
    "edgek volume trash",
)
LATE_S = (5.0, 60.0, 400.0)  # until a disk comes up
LEFT_BYTES = (0, 1 << 29)  # of a disk that fills up: nothing, or less than edgek wants free
CHECKED_S = 65.0  # A node looks at its disks once a minute.
OFF_S = (30.0, 120.0)  # until a host that a person has switched off is started again
NOTICED_S = 10.0  # until the others miss a host
SNAPSHOTS = ("monday", "friday")
RECOVER = "edgek volume recover {claim} --from {name} --yes"
DELETE_SNAPSHOT = "edgek volume delete-snapshot {claim} {name}"
STEP = re.compile(r"(\S+) (?:storage:|person:|runs|ends) ")  # in the trace, with its host
FAILOVER_STEPS, MOVE_STEPS = 14, 24  # about as many as each takes for one claim


def advice(agent: Agent) -> list[str]:
    """Return the commands that this host's messages about volumes advise."""
    found = (m[1] or m[2] for text in _messages(agent) for m in COMMAND.finditer(text))
    return [command for command in dict.fromkeys(found) if not command.startswith(READING)]


def _messages(agent: Agent) -> Iterator[str]:
    agent.pump()
    snapshot, now = agent.snapshot, agent.wall()
    for node in snapshot.list(Node):
        yield from (each.problem for each in node.status.storage if each.problem)
    for kind in (PersistentVolumeClaim, PersistentVolume, VolumeReplica):
        for obj in snapshot.list(kind):
            if (verdict := behaviours.settled(obj, snapshot, now)).state == UNSETTLED:
                yield verdict.reason
                yield from PROJECT_REMEDY.findall(verdict.remedy)
                yield from behaviours.explain(obj, snapshot, now)
    for pod in snapshot.on_node(agent.name):
        yield agent.volumes.obstacle(pod).unheard
        for claim in filter(None, claims.claims_of(pod, snapshot).values()):
            if (volume := claims.volume_of(claim, snapshot)) and volume.is_folder():
                yield why_unfinished(volume, snapshot)  # A real pod has this in its status.


def accepted(output: str) -> Iterator[Loss]:
    """Yield the losses that a dismissal has printed. One may be newer than the host had shown."""
    for since, until in ACCEPTED.findall(output):
        began = times.to_epoch(times.from_wire(since)) if since else BEGINNING
        yield Loss("it was dismissed", began, times.to_epoch(times.from_wire(until)))


def orphans(agent: Agent) -> list[str]:
    items = json.loads(terminal.run(agent, "edgek volume trash -o json").output)["items"]
    return [item["name"] for item in items if item["orphaned"] and item["node"] == agent.name]


class Keepers:
    def __init__(self, world: ClusterWorld) -> None:
        self.world, self.rng = world, world.rng
        self.noticed_at = 0.0  # when edgek must have noticed the last accident
        self._known: dict[str, Callable[[Agent, str], object]] = {
            "edgek volume recover": self.recover,
            "edgek volume resume": terminal.run, "edgek dismiss": self._dismiss,
            "sudo install -d": self._prepare_disks, "edgek volume rm CLAIM:PATH": self._make_room,
            "edgek volume purge ENTRY": lambda agent, _: self._purge(agent),
            "edgek volume delete-snapshot": lambda a, _: self._use_snapshot(a, "delete-snapshot"),
            "edgek patch pv ": self._last_resort, "edgek delete pv ": self._last_resort,
            "edgek annotate pv ": self._last_resort,
            "edgek node failover ": self._fail_over, "edgek project dismiss ": self._dismiss_all,
            "edgek annotate pv/": self._choose_other_node,
            "edgek annotate persistentvolumeclaim/": self._take_claim_over,
            "edgek annotate statefulset/": lambda *_: None,  # It is for a host that stays off.
        }  # fmt: skip

    # --- advice ----------------------------------------------------------------------------------

    def follow(self, agent: Agent, *, everything: bool = False) -> list[str]:
        """Carry out one of the commands that the host advises, or all. Return those."""
        commands = [c for c in advice(agent) if "--inbox" not in c]  # No claim here is an inbox.
        if commands and not everything:
            commands = [self.rng.choice(commands)]
        for command in commands:
            known = [how for start, how in self._known.items() if command.startswith(start)]
            if not known:
                said = next((text for text in _messages(agent) if command in text), "")
                raise Broken(f"advice: nobody knows how to carry out `{command}`: {said}")
            if not agent.gone:
                known[0](agent, command)
        return commands

    def insist(self, agent: Agent, command: str) -> terminal.Result:
        """Add --yes and --force if a refusal advises them, without making sure of anything."""
        result = terminal.run(agent, command)
        if "add --yes" in result.failure:
            command = f"{command} --yes"
            result = terminal.run(agent, command)
        return terminal.run(agent, f"{command} --force") if "--force" in result.failure else result

    def recover(self, agent: Agent, command: str) -> None:
        """Choose the best copy, or at times another. Leave a claim alone whose volume is well."""
        listing = self._json(agent, command)
        if listing is None:
            return
        usable = [item for item in listing["items"] if item["reachable"] and not item["problem"]]
        bound = [item for item in listing["items"] if item["kind"] == "bound"]
        is_well = len(bound) == 1 and bound[0] in usable and not bound[0]["losesSince"]
        if is_well and (self.world.is_calm or self.rng.random() < 0.8):
            return
        if usable:
            chosen = usable[0] if self.rng.random() < 0.7 else self.rng.choice(usable)
            self.insist(agent, f"{command} --from {chosen['id']}")
        elif self.world.is_calm or self.rng.random() < 0.3:
            hints = COMMAND.finditer(terminal.run(agent, command).failure)
            for hint in (m[1] for m in hints if m[1] and not m[1].startswith(READING)):
                self.insist(agent, hint)

    def go_back(self, agent: Agent, claim: str, kind: str = "") -> terminal.Result | None:
        """Recover from the best usable copy of that kind, or from any one."""
        items = (self._json(agent, command := f"edgek volume recover {claim}") or {}).get("items")
        usable = [item for item in items or () if item["reachable"] and not item["problem"]]
        if not (ids := [item["id"] for item in usable if kind in ("", item["kind"])]):
            return None
        return self.insist(agent, f"{command} --from {ids[0] if kind else self.rng.choice(ids)}")

    def _dismiss(self, agent: Agent, command: str) -> None:
        name = command.split()[2].removeprefix("pvc/")
        claim = agent.snapshot.get(PersistentVolumeClaim, "default", name)
        output = terminal.run(agent, command).output
        if claim is not None:
            self.world.data.shown(claim, *accepted(output))

    def _dismiss_all(self, agent: Agent, command: str) -> None:
        lines = terminal.run(agent, command).output.splitlines()
        for claim in agent.snapshot.list(PersistentVolumeClaim):
            own = " ".join(line for line in lines if line.startswith(f"{claim.key.namespace}: "))
            self.world.data.shown(claim, *accepted(own))

    def _fail_over(self, agent: Agent, command: str) -> None:
        if self._switch_off(agent, command.split()[-1]):
            terminal.run(agent, f"{command} --yes --timeout 20s")

    def _take_claim_over(self, agent: Agent, command: str) -> None:
        name = command.split()[2].partition("/")[2]
        claim = agent.snapshot.get(PersistentVolumeClaim, "default", name)
        former = home_of(claim, agent.snapshot) if claim else ""
        if former in agent.snapshot.presence.away and self._switch_off(agent, former):
            terminal.run(agent, command.replace("=NODE", f"={agent.name}"))

    def _switch_off(self, agent: Agent, name: str) -> bool:
        """The person says that a host is off only if it is, and if the other hosts hear that."""
        world = self.world
        dead = world.machines[name]
        others = {machine.name for machine in world.staying if machine is not dead}
        if world.is_calm or not others <= agent.view.live:
            return False
        if dead.place not in world.net.down:
            world.stop(dead, power=True)
            world.start_later(dead, self.rng.choice(OFF_S))
        return dead.place in world.net.down  # A host whose agent is away cannot be switched off.

    def _last_resort(self, agent: Agent, command: str) -> None:
        """It is one of several remedies, so the person first sees whether it is still needed."""
        self.world.net.run(CHECKED_S if self.world.is_calm else 1.0)
        if not agent.gone and command in advice(agent):
            if command.endswith(f"{PLACING}-"):
                self.world.data.checked_by_hand()
            terminal.run(agent, command + " --wait=false" * ("delete" in command))

    def _choose_other_node(self, agent: Agent, command: str) -> None:
        """Either node's files lack the other's writes, so in the end the person accepts one."""
        if not self.world.is_calm:
            terminal.run(agent, command)

    def _prepare_disks(self, _: Agent, command: str) -> None:
        """It is advised if the disk was replaced, and the person knows where that is so."""
        for machine in self.world.staying:
            if machine.agent is not None and not machine.drive.is_late:
                for path in command.split()[9:]:
                    os.makedirs(machine.drive.real(path), exist_ok=True)

    def _make_room(self, _agent: Agent, _command: str) -> None:
        """What fills a disk is not modelled as files, so this command alone is not really run."""
        for machine in self.world.staying:
            machine.drive.free = drive.FREE_BYTES

    def _json(self, agent: Agent, command: str) -> Any:
        result = terminal.run(agent, f"{command} -o json")
        return None if result.failure else json.loads(result.output)

    # --- everyday work ---------------------------------------------------------------------------

    def act(self, agent: Agent) -> None:
        if self.rng.random() < 0.6 and self.follow(agent):
            return
        names = [claim.key.name for claim in agent.snapshot.list(PersistentVolumeClaim)]
        claim, roll = self.rng.choice(names or ["wiki"]), self.rng.random()
        snapshot, node = self.rng.choice(SNAPSHOTS), self.rng.choice(self.world.staying).name
        if self.rng.random() < 0.3:  # Something happens in the middle of it.
            self.world.net.after(self.rng.expovariate(1.0), self.world.people.strike)
        if roll < 0.15 and names:
            self._move_project(agent, node)
        elif roll < 0.40 and names:
            terminal.run(agent, f"edgek volume move {claim} {node} --no-wait")
        elif roll < 0.45:
            terminal.run(agent, f"edgek volume move --cancel {claim} --no-wait")
        elif roll < 0.65:
            terminal.run(agent, f"edgek volume snapshot {claim} {snapshot}")
        elif roll < 0.80:
            self._use_snapshot(agent, RECOVER if roll < 0.76 else DELETE_SNAPSHOT)
        elif roll < 0.83:
            self._purge(agent)
        elif roll < 0.95:
            self._lose_host(agent)
        elif (item := self._entry(agent)) and item["claim"]:
            which = f"--entry {item['name']} --node {item['node']}"
            terminal.run(agent, f"edgek volume undelete {item['claim']} {which}")

    def _move_project(self, agent: Agent, node: str) -> None:
        """Gather its data first, if the refusal advises that."""
        command = f"edgek project move default {node} --yes --timeout 20s"
        refusal = terminal.run(agent, f"{command} --dry-run").failure
        if first := re.search(r"first run `(edgek volume move [^`]+)`", refusal):
            terminal.run(agent, f"{first[1]} --no-wait")
            self.world.net.run(NOTICED_S)
        with self._accident_within(MOVE_STEPS):
            terminal.run(agent, command)

    @contextmanager
    def _accident_within(self, steps: int) -> Iterator[None]:
        """More often than not, let the host that takes one of the next steps have an accident."""
        world = self.world
        left = self.rng.randrange(steps * 3 // 2)

        def count(line: str) -> None:
            nonlocal left
            if (step := STEP.match(line)) and step[1] in world.machines:
                left -= 1
                if left < 0:
                    world.counting_down = None
                    world.net.after(0.0, lambda: self._befall(world.machines[step[1]], line))

        world.counting_down = count
        try:
            yield
        finally:
            world.counting_down = None

    def _befall(self, machine: Machine, step: str) -> None:
        """The host is cut off, or loses its power or its agent."""
        world = self.world
        if machine.agent is None or world.is_calm:
            return
        world.note(f"an accident in the step: {step}")
        if self.rng.random() < 0.3:
            world.people.part([machine])
        else:
            world.stop(machine, power=self.rng.random() < 0.6)
            world.start_later(machine, self.rng.uniform(0.5, 40.0))

    def _lose_host(self, agent: Agent) -> None:
        """Another host with a replicated volume dies, and the person follows the advice."""
        world = self.world
        volumes = (
            replicas.volume_of(r, agent.snapshot) for r in agent.snapshot.list(VolumeReplica)
        )
        nodes = {volume.node() for volume in volumes if volume} - {agent.name}
        if dying := [machine for machine in world.staying if machine.name in nodes]:
            dead = self.rng.choice(dying)
            world.stop(dead, power=True)
            world.start_later(dead, self.rng.choice(OFF_S))
            world.net.run(NOTICED_S)
            command = f"edgek node failover {dead.name}"
            if not agent.gone and command in advice(agent):
                with self._accident_within(FAILOVER_STEPS):
                    self._fail_over(agent, command)

    def _use_snapshot(self, agent: Agent, command: str) -> None:
        if items := (self._json(agent, "edgek volume snapshots") or {}).get("items"):
            item = self.rng.choice(items)
            terminal.run(agent, command.format_map(item))

    def _purge(self, agent: Agent) -> None:
        if item := self._entry(agent):
            terminal.run(agent, f"edgek volume purge {item['name']} --node {item['node']} --yes")

    def _entry(self, agent: Agent) -> Any:
        items = (self._json(agent, "edgek volume trash") or {}).get("items")
        return self.rng.choice(items) if items else None

    # --- accidents -------------------------------------------------------------------------------

    def strike(self) -> None:
        world, roll = self.world, self.rng.random()
        used = [m for m in world.staying if m.drive.is_marked()]
        if not used:
            return
        machine = self.rng.choice([m for m in used if m.drive.names()] or used)
        name = self.rng.choice(machine.drive.names() or [""])
        if roll < 0.15:
            self.kill_disk(machine)
        elif roll < 0.30 and name:
            self.remove_directory(machine, name)
        elif roll < 0.42 and name:
            self.empty(machine, name)
        elif roll < 0.58:
            self.fill(self.rng.choice(used), self.rng.choice(LEFT_BYTES))
        elif roll < 0.75:
            world.stop(machine, power=True)
            self.delay_disk(machine, self.rng.choice(LATE_S))
            world.start_later(machine, self.rng.uniform(0.5, 40.0))
        else:
            world.shut_down(machine, self.rng.choice((20.0, 90.0, 400.0)))

    def kill_disk(self, machine: Machine) -> None:
        self.world.note(f"the disk of {machine.name} dies")
        machine.drive.die()
        self.noticed_at = self.world.net.now + CHECKED_S

    def remove_directory(self, machine: Machine, name: str) -> None:
        self.world.note(f"{name} vanishes from {machine.name}")
        self.world.data.destroying(directory := f"{machine.drive.volumes}/{name}")
        shutil.rmtree(directory)
        self.noticed_at = self.world.net.now + CHECKED_S

    def empty(self, machine: Machine, name: str) -> None:
        self.world.note(f"{name} is emptied on {machine.name}")
        self.world.data.emptied(directory := f"{machine.drive.volumes}/{name}")
        drive.fill(directory, (), machine.drive.wall())

    def fill(self, machine: Machine, left: int) -> None:
        self.world.note(f"the disk of {machine.name} has {left} bytes left")
        machine.drive.free = left

    def delay_disk(self, machine: Machine, seconds: float) -> None:
        if machine.drive.is_marked() and not machine.containers:
            self.world.note(f"the disk of {machine.name} is {seconds} s late")
            machine.drive.stay_unmounted()
            self.world.net.after(seconds, machine.drive.mount)

"""Two Compose projects on three hosts. Tests run commands on `shop`, and after each command
`other` must be untouched: its objects, its containers, its files and every copy of its data.

The two are as alike as projects can be. They have the same Compose file, and the name of one is
the start of the other's. Each has a running writer with the volume `db` and the folder `./files`,
replicas, a backup, a restore point, the snapshot `monday` of `db`, and a deleted claim `old` in the
trash. The checks of `storage/data.py` on last copies and on folders apply too.
"""

from __future__ import annotations

import json
from collections.abc import Callable

from edgek.api.kinds.backupschedule import SUCCEEDED
from tests.simulation.commands import shell
from tests.simulation.commands.project import Project
from tests.simulation.commands.world import CommandWorld
from tests.simulation.storage.site import SCHEDULE
from tests.simulation.storage.terminal import Result

COMPOSE_FILE = """\
services:
  app:
    image: sound:1
    volumes:
      - ./files:/files
      - db:/db
volumes:
  db:
"""
FILES = "folder-files"  # the claim of ./files
SETTLE_S = 3.0  # after each command
LAST_S = 70.0  # after a test: a node looks at its disks once a minute
PATIENCE_S = 200.0


class Site:
    def __init__(self, host_of_other: str) -> None:
        self.world = CommandWorld()
        self.shop, self.other = Project(self.world, "shop"), Project(self.world, "shop-two")
        self._untouched = None
        homes = {self.shop: "n1", self.other: host_of_other}
        for project, host in homes.items():
            (project.folder(host) / "files").mkdir(parents=True)
            (project.folder(host) / "compose.yaml").write_text(COMPOSE_FILE)
            self.run(f"{project.compose} up -d", on=host)
            project.write()
            self.run(f"edgek volume snapshot db monday -n {project.name}")
            project.write()
            self.run(f"edgek project snapshot {project.name}")
            project.write()
            self.run(f"edgek volume clone db old -n {project.name}")
        self.world.net.run(SETTLE_S)
        for project in homes:
            self.run(f"edgek delete pvc/old -n {project.name}")
        self.run("edgek protect --replicas --yes")
        self.world.schedule_backups()
        self.wait(lambda: self._schedule() and self._schedule().status.phase == SUCCEEDED)
        self.wait(lambda: all(project.kept_in("/trash/") for project in homes))
        for part in ("/files", "/pvc-", "/replica-", "/snapshot-", "/trash/", "repository/"):
            assert self.other.kept_in(part), f"nothing is in {part}: {self.other.places()}"
        (self.point,) = self.shop.names("RestorePoint")
        self.world.net.run(SETTLE_S)
        self._untouched = self.other.state()

    def _schedule(self):
        return self.world.agents[0].snapshot.find(SCHEDULE)

    # --- commands --------------------------------------------------------------------------------

    def attempt(self, command: str, on: str = "", answer: Callable | None = None) -> Result:
        """Run a command on a host, or on the first that is up. It has a terminal only if there is
        a function that answers its questions."""
        machine = self.world.machines[on] if on else self.world.agents[0].machine
        result = shell.run(machine, command, answer and shell.Keyboard(answer))
        if self._untouched:
            self.world.net.run(SETTLE_S)
            self.other.expect_as(self._untouched, f"after `{command}`")
        return result

    def run(self, command: str, on: str = "", answer: Callable | None = None) -> str:
        """The command must succeed. Return its output."""
        result = self.attempt(command, on, answer)
        assert not result.failure, f"`{command}` fails: {result}"
        return result.output

    def read(self, command: str) -> dict:
        return json.loads(self.run(f"{command} -o json"))

    def changes_nothing(self, command: str, on: str = "") -> str:
        """The command must succeed, and leave both projects as they are. Return its output."""
        before = self.shop.state()
        output = self.run(command, on)
        self.shop.expect_as(before, f"after `{command}`")
        return output

    def refuses(self, command: str, why: str, on: str = "", answer: Callable | None = None) -> None:
        """The command must fail with these words, and leave both projects as they are."""
        before = self.shop.state()
        result = self.attempt(command, on, answer)
        assert why in result.failure, f"`{command}` ends with {result}"
        self.shop.expect_as(before, f"after the refusal of `{command}`")

    def up(self, compose_file: str, flags: str = "") -> None:
        """Give `shop` another Compose file, and apply it."""
        (self.shop.folder("n1") / "compose.yaml").write_text(compose_file)
        self.run(f"{self.shop.compose} up -d {flags}")

    # --- time and accidents ----------------------------------------------------------------------

    def wait(self, holds: Callable[[], object]) -> None:
        assert self.world._within(PATIENCE_S, holds), "what the test waits for does not happen"

    def switch_off(self, host: str) -> None:
        self.world.stop(self.world.machines[host], power=True)
        self.wait(lambda: all(host in a.snapshot.presence.away for a in self.world.agents))
        self.world.net.run(10.0)

    def switch_on(self, host: str) -> None:
        self.world.start(self.world.machines[host])
        self.wait(lambda: not any(a.snapshot.presence.away for a in self.world.agents))
        self.world.net.run(10.0)

    def finish(self) -> None:
        """What a command has set off must not reach the other project later either."""
        self.world.net.run(LAST_S)
        self.other.expect_as(self._untouched, "a minute after the test")

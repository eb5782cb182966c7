"""Accidents. Each one strikes a host, lasts a moment, and is put right as an owner would."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from tests.soak.hosts.base import NODES

if TYPE_CHECKING:
    from tests.soak.owner import Owner

LASTS_S = 5.0
CABLE_S = 12.0  # long enough for the hosts to give each other up


def kill_agent(owner: Owner, node: str) -> None:
    owner.hosts.kill_agent(node)


def reboot(owner: Owner, node: str) -> None:
    owner.hosts.reboot(node)


def cut_power(owner: Owner, node: str) -> None:
    owner.hosts.cut_power(node)
    owner.hosts.boot(node)


def cut_cable(owner: Owner, _: str) -> None:
    owner.hosts.cut_cable()
    time.sleep(CABLE_S)
    owner.hosts.mend_cable()


def fill_disk(owner: Owner, _: str) -> None:
    home = owner.home  # A move may change it meanwhile.
    owner.hosts.fill_disk(home)
    time.sleep(LASTS_S)
    owner.hosts.free_disk(home)


def unmount_disk(owner: Owner, _: str) -> None:
    home = owner.home
    owner.hosts.unmount_disk(home)
    time.sleep(LASTS_S)
    owner.hosts.mount_disk(home)


def ctrl_c(owner: Owner, _: str) -> None:
    owner.terminal.press_ctrl_c()


def upgrade(owner: Owner, _: str) -> None:
    if owner.may_upgrade():
        for node in NODES:
            owner.hosts.upgrade(node)
        owner.on_release = False


ACCIDENTS = {
    accident.__name__.replace("_", "-"): accident
    for accident in (
        kill_agent,
        reboot,
        cut_power,
        cut_cable,
        fill_disk,
        unmount_disk,
        ctrl_c,
        upgrade,
    )
}


class Strike:
    """An accident that comes a while after a step's first command has begun."""

    def __init__(self, accident: Callable[[], None], delay_s: float) -> None:
        self.has_begun = threading.Event()
        self._accident = accident
        self._delay_s = delay_s
        self._future: Future[None] | None = None

    def arm(self) -> None:
        if self._future is None:
            pool = ThreadPoolExecutor(1)
            self._future = pool.submit(self._strike)
            pool.shutdown(wait=False)

    def wait(self) -> None:
        """Wait until it is over, if it was armed."""
        if self._future:
            self._future.result()

    def _strike(self) -> None:
        time.sleep(self._delay_s)
        self.has_begun.set()
        self._accident()

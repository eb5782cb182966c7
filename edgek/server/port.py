"""The state of the API's TLS port, which `task.py` opens and closes."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

from edgek.cluster.security.trust import Trust
from edgek.host.facts.health import HealthRegistry, PartHealth

if TYPE_CHECKING:
    from edgek.server.dashboard.login_files import LoginFiles
    from edgek.server.dashboard.sessions import Sessions

log = logging.getLogger(__name__)


class Port:
    """`number` is the open port, or 0. `problem` says why a needed port is not open."""

    def __init__(
        self, trust: Trust, health: HealthRegistry, addresses: Callable[[], tuple[str, ...]]
    ) -> None:
        self.trust = trust
        self.addresses = addresses
        self.number = 0
        self.problem = ""
        self.counts: Callable[[], dict[str, int]] = dict  # Of the connections and requests.
        self.sessions: Sessions | None = None  # Those of the live page, once somebody logs in.
        self.logins_folder = trust.folder / "logins"
        self.logins: LoginFiles | None = None  # The lasting ones, once they have been read.
        self.fingerprint: Callable[[], str] = str  # The SHA-256 of the open port's certificate.
        self._health = health
        self._held_until = -math.inf
        self._logins_until = -math.inf
        self._hold_changed = trio.Event()
        self.tried = trio.Event()  # It is set once the port is open or has failed to open.

    def hold(self, seconds: float) -> None:
        """Keep the port open for this long, even if no user or pod needs it."""
        self._held_until = max(self._held_until, trio.current_time() + seconds)
        self._hold_changed.set()

    def hold_for_logins(self, seconds: float) -> None:
        """Like `hold`, but it replaces its earlier time, because a login can be revoked."""
        self._logins_until = trio.current_time() + seconds
        self._hold_changed.set()

    def _end_of_hold(self) -> float:
        return max(self._held_until, self._logins_until)

    def is_held(self) -> bool:
        return trio.current_time() < self._end_of_hold()

    async def wait_held(self, is_held: bool) -> None:
        """Wait until `is_held()` gives this value."""
        while self.is_held() != is_held:
            self._hold_changed = trio.Event()
            with trio.move_on_at(math.inf if is_held else self._end_of_hold()):
                await self._hold_changed.wait()

    def report(self, problem: str) -> None:
        if problem and problem != self.problem:
            log.warning("api.listen_failed error=%r", problem)
        self.problem = problem
        self._health.report_api_port(PartHealth(not problem, "ListenFailed", problem))

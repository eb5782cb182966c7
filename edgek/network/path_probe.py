"""Decides when the pods' path to another host is probed, and when a fault is told. Pure."""

from __future__ import annotations

from typing import NamedTuple

from edgek.util.classes import define

OK, NOT_RUN, RETRYING = "ok", "not-run", "retrying"
NO_PATH, NAT, LOSES_LARGE = "no-path", "nat", "loses-large-packets"
FAULTS = (NO_PATH, NAT, LOSES_LARGE)
ROUND_S = 540.0  # for each working path; with the retries, that is ten minutes
CONFIRM_S, CONFIRM_PROBES = 30.0, 3  # A fault is told after this time, if so many probes agree.
RETRY_S_MIN, RETRY_S_MAX = 2.0, 45.0  # Between these, the pause is a tenth of the fault's age.


class Path(NamedTuple):
    """The route to a peer's pods, and what is known of it."""

    block: str
    here: str  # this host's address
    there: str
    port: str  # of the tunnel or of WireGuard; "" for a direct route
    state: str = NOT_RUN
    pod: str = ""  # the address of a pod that did not answer either
    mtu: str = ""  # for the hosts' devices, if large packets are lost

    def fact(self) -> str:
        """Return it as one fact of the Node, in the form that 2026.12.6 writes and reads."""
        return " ".join(f"{name}={value}" for name, value in self._asdict().items())


@define(eq=False)
class PathProbeRecord:
    route: Path
    told: Path
    probed_at: float = 0.0  # 0 until a probe has ended
    _failures: tuple[str, ...] = ()  # the latest states since the path last worked
    _failing_since: float = 0.0

    def note(self, found: Path, began: float, now: float, paths: int) -> float:
        """Take a probe's result, and return the pause until the next. RETRYING proves nothing."""
        self.probed_at = began
        if found.state == OK:
            self.told, self._failures = found, ()
            return ROUND_S * paths
        if not self._failures:
            self._failing_since = began
        if self.told.state not in FAULTS:
            self.told = found._replace(state=RETRYING)
        self._failures = (*self._failures, found.state)[-CONFIRM_PROBES:]
        age_s = now - self._failing_since
        agree = self._failures.count(found.state) == CONFIRM_PROBES
        if agree and age_s >= CONFIRM_S and found.state in FAULTS:
            self.told = found
        return min(max(age_s / 10, RETRY_S_MIN), RETRY_S_MAX)

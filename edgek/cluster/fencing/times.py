"""Derives all fencing timeouts from the lease duration and a bound on clock drift. Pure.

A holder may rely on a lease only while no voter can consider it expired:

    holder:  sent + lease * (1 - DRIFT)      on its clock, from *before* it sent the request
    voter:   granted + lease * (1 + DRIFT)   on its clock, from when it granted

If every clock runs at between 1 - DRIFT and 1 + DRIFT times the true rate, the holder's period ends
at most `lease` after the request, and the voter's at least `lease` after the later grant.
Source: Gray and Cheriton, "Leases", 1989, §5.
"""

from __future__ import annotations

from typing import Protocol

from edgek.util.classes import frozen

# What Linux lets anybody do to CLOCK_BOOTTIME: adjtimex(2) takes a tick of +-10 % and a frequency
# of +-500 ppm on top (chrony slews at 8.3 % as shipped), and a quartz adds 100 ppm of its own. A
# bound of 1 % would be broken by an ordinary time daemon that catches up. Costs a tenth of a lease.
DRIFT = 0.11
# Failover of an identity takes up to a lease plus drift. A network outage that lasts longer
# than about half a lease stops healthy pods. 15 s is what Kubernetes' leader election uses.
LEASE_S_DEFAULT = 15.0
LEASE_S_MIN = 2.0  # below it the scheduling delays of a loaded Pi end leases
LEASE_S_MAX = 300.0  # above it a restarted voter is of no use for five minutes
RENEWALS = 3  # times in a lease that it is renewed
RETRIES = 15  # times in a lease that an unanswered request is repeated
GRACE_SHARE = 3  # the grace period is limited to this fraction (1/n) of the lease


class RandomSource(Protocol):
    """A source of randomness, such as random.Random."""

    def uniform(self, a: float, b: float, /) -> float: ...


@frozen
class LeaseDurations:
    """The durations, in seconds, that follow from one lease duration."""

    lease_s: float

    @property
    def holds_s(self) -> float:
        """For how long after sending, on the holder's clock, the lease is its own."""
        return self.lease_s * (1 - DRIFT)

    @property
    def grants_s(self) -> float:
        """For how long after granting, on the voter's clock, nobody else is granted it."""
        return self.lease_s * (1 + DRIFT)

    @property
    def renew_s(self) -> float:
        return self.lease_s / RENEWALS

    @property
    def retry_s(self) -> float:
        return self.lease_s / RETRIES

    def grace(self, wanted_s: float) -> float:
        """How long before the deadline a graceful stop begins, for a pod that wants `wanted_s`."""
        return max(0.0, min(wanted_s, self.lease_s / GRACE_SHARE))

"""The state that a voter must keep across restarts. Pure.

The record takes 200 bytes. It is written when the voter list changes, when the agent starts, and
once every TOKENS_RESERVED new holders, but never for a grant or a renewal.

    epoch, choice   prevent a minority from deciding a second successor
    ceiling         an upper bound on all tokens seen, so tokens cannot decrease after a restart
    life            the agent's start count, so a late `Release` from an earlier run cannot cancel
                    a grant of this run

Grants need not be stored. An earlier process made its grants before this one started, each for at
most `epoch.quiet_s` on this node's clock. CLOCK_BOOTTIME advances during suspend, and a reboot only
adds delay. A voter that grants nothing for `quiet_s` after it starts therefore cannot contradict a
forgotten grant. The stored epoch supplies that duration.
"""

from __future__ import annotations

from edgek.cluster.fencing.epochs import NONE, UNDECIDED, Epoch, EpochChoice
from edgek.util.classes import frozen

TOKENS_RESERVED = 256  # a write per so many new holders; a restart skips as many tokens


@frozen
class VoterRecord:
    life: int = 0
    epoch: Epoch = NONE
    choice: EpochChoice = UNDECIDED
    ceiling: int = 0

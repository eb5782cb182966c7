"""Gossip settings, with the reason for each default and the cost of raising it.

Members of a cluster may use different presets, because the wire format does not depend on them.
Times are in seconds. The defaults suit a LAN.

Detecting a failure takes about one `probe_interval_s` until the member is probed, plus
`probe_deadline_s` until the probe fails, plus the time in which the member can refute the suspicion
(`suspicion_s`). On a LAN of up to ten hosts, that is 0.4 + 0.4 + 1.0 s.
"""

from __future__ import annotations

import math

from edgek.errors import Invalid
from edgek.util.classes import evolve, frozen

PACKET_BYTES_MIN = 576  # below this one member's record might not fit beside a ping


@frozen(kw_only=True)
class Settings:
    # --- probing ---------------------------------------------------------------------------
    # One member is probed every interval. Halving it halves the time to notice a death and
    # doubles idle traffic (220 bytes a probe, both ways) and CPU.
    probe_interval_s: float = 0.5
    # A direct ping unanswered for so long is asked for through others. Far above the round trip
    # of a LAN (1 ms), with room for a busy host's scheduler. Raising it leaves less time for them.
    probe_timeout_s: float = 0.15
    # The whole probe, helpers included, has failed after this. At most probe_interval_s.
    probe_deadline_s: float = 0.4
    # Members asked to probe for us. At 5 % loss a probe through three fails once in 150; each
    # more costs four packets per failed ping.
    indirect_probes: int = 3
    # A timer that fires this late means that this process was paused: open probes are cancelled
    # and suspicions extended. Lower: a busy host rates itself unhealthy. Higher: after a pause,
    # it suspects healthy members.
    late_s: float = 0.25

    # --- suspicion (Lifeguard, LHA-Suspicion) ----------------------------------------------
    # Minimum timeout = mult * probe_interval_s * max(1, log10(members)). The suspected member must
    # be able to refute within that time, at any supported packet loss.
    suspicion_mult: float = 2.0
    # An unconfirmed suspicion lasts this many times the minimum. Higher: fewer false deaths
    # where only one observer has a bad link, slower detection between two halves of a cluster.
    suspicion_max_mult: float = 4.0
    # Independent confirmations that reduce the timeout to its minimum.
    confirmations: int = 2
    # Members that check for themselves when they hear of a suspicion, on average, in a large
    # cluster (in a small one all do). This makes confirmations and refutations fast.
    verifiers: int = 8

    # --- awareness (Lifeguard, LHA-Probe) --------------------------------------------------
    # The local score goes from 0 (healthy) to this; probe times are multiplied by score + 1.
    awareness_max: int = 8
    # The largest timeout multiplier for a member that was falsely suspected or reports poor
    # health. Its count of false suspicions halves every `grudge_half_s`.
    patience_max: float = 4.0
    grudge_half_s: float = 60.0
    # A stall is a silence of at most this long, after which the same process answers. A member that
    # stalled once within `stall_kept_s`, or twice within `stalls_kept_s`, is suspected for this
    # long, which delays its failover.
    stall_s: float = 15.0
    stall_kept_s: float = 240.0
    stalls_kept_s: float = 6 * 3600.0
    # A member whose kernel still accepts connections is suspected for this long. Its pods run, and
    # its agent either waits for a busy disk or is about to be replaced by its watchdog.
    busy_s: float = 30.0

    # --- silence ---------------------------------------------------------------------------
    # After this many probe intervals without any answer, several members are pinged at once.
    # Lower: needless pings after a few lost packets. Higher: isolation is detected later.
    silence_mult: float = 2.0
    # Rounds of pings, a probe interval apart, before this host counts as isolated. At 25 %
    # loss each way and two peers all of them fail once in 1,400 silences. Each costs an interval.
    silence_rounds: int = 4
    # Members asked each time. If half of a large cluster is there, all eight are of the other half
    # once in 256, in one round of the four.
    silence_asked: int = 8

    # --- spreading news --------------------------------------------------------------------
    # While there is news, every interval some members get it; without news there is no traffic.
    gossip_interval_s: float = 0.1
    gossip_fanout: int = 3
    # News is sent mult * ceil(log10(members + 1)) times by each member, then forgotten.
    retransmit_mult: int = 4
    # Dead members still get updates for a while, so that they can refute their death.
    gossip_to_dead_s: float = 30.0

    # --- repair ----------------------------------------------------------------------------
    # Whole tables are compared with a random member, by TCP; from 32 members on less often
    # (times log2(members / 32) + 1), so that the sum over the cluster grows slowly.
    push_pull_interval_s: float = 30.0
    # A dead member is asked whether it lives: one random one each interval. After a healed
    # partition it bounds how long the halves stay apart.
    reconnect_interval_s: float = 3.0
    # Seeds that are no member's address are tried for ever, with doubling pauses between these.
    seed_interval_s: float = 1.0
    seed_interval_max_s: float = 30.0
    # While a member is missing, one live member broadcasts on the LAN, at most this often, because
    # a new router may have given every host another address. A datagram of 150 bytes.
    call_out_interval_s: float = 10.0
    # Dead and departed members are forgotten after this; a clone of an old table cannot bring
    # them back, for ages travel with them. Costs some 500 bytes each.
    reap_s: float = 24 * 3600.0

    # --- the wire --------------------------------------------------------------------------
    # Sealed datagram, without IP and UDP headers: fits WireGuard (1,420) and VXLAN over 1,400.
    packet_bytes_max: int = 1300
    stream_timeout_s: float = 5.0  # one exchange by TCP, dialling included
    leave_timeout_s: float = 2.0  # how long `leave` waits for the news to be passed on

    @property
    def silence_s(self) -> float:
        """The time without any answer after which several members are pinged."""
        return self.silence_mult * self.probe_interval_s

    def suspicion_s(self, members: int) -> float:
        """The minimum suspicion timeout for this number of live members."""
        return self.suspicion_mult * self.probe_interval_s * max(1.0, math.log10(max(1, members)))

    def retransmits(self, members: int) -> int:
        return self.retransmit_mult * math.ceil(math.log10(members + 1))

    def push_pull_s(self, members: int) -> float:
        if members <= 32:
            return self.push_pull_interval_s
        return self.push_pull_interval_s * (math.ceil(math.log2(members / 32)) + 1)


LAN = Settings()
# Across the internet: round trips to 400 ms, loss in bursts. A death takes about 15 s.
WAN = evolve(
    LAN,
    probe_interval_s=3.0,
    probe_timeout_s=1.0,
    probe_deadline_s=2.5,
    late_s=1.0,
    suspicion_mult=3.0,
    stall_s=60.0,
    gossip_interval_s=0.5,
    gossip_fanout=4,
    push_pull_interval_s=60.0,
    reconnect_interval_s=10.0,
    stream_timeout_s=15.0,
    leave_timeout_s=6.0,
)
# One machine: no loss, round trips of microseconds; for trying things, not for hosts.
LOCAL = evolve(
    LAN,
    probe_interval_s=0.25,
    probe_timeout_s=0.08,
    probe_deadline_s=0.2,
    suspicion_mult=3.0,
    gossip_interval_s=0.05,
    push_pull_interval_s=15.0,
    reconnect_interval_s=1.0,
    stream_timeout_s=3.0,
    leave_timeout_s=1.0,
)
PRESETS = {"lan": LAN, "wan": WAN, "local": LOCAL}


def preset(name: str) -> Settings:
    """Returns the preset of that name, in any case. Raises Invalid for an unknown name."""
    if name.lower() not in PRESETS:
        raise Invalid(f'set gossip_preset: "{name}" is not one of {", ".join(PRESETS)}')
    return PRESETS[name.lower()]

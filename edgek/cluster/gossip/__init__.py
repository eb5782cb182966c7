"""Cluster membership: SWIM with Lifeguard, encrypted, over UDP and TCP. It provides a `View`.

    settings.py     settings and the presets lan, wan and local
    messages.py     the wire format of packets and messages
    seal.py         the key ring, encryption, authentication and replay protection
    rng.py          the type of the injected random number generator
    events.py       the events that the protocol emits
    timers.py       pending deadlines
    broadcast.py    the queue of updates to retransmit
    suspicion.py    suspicion timeouts and local health
    outbox.py       outgoing packets with piggybacked updates
    roster.py       the member table and its merge rule
    clones.py       detection of a second process with this node's id
    probe.py        direct and indirect probes
    sync.py         full state exchange over TCP
    swim.py         the state machine that combines these modules
    transport.py    the UDP and TCP sockets
    task.py         the trio task: `run`, `Gossip`

All but the last two are pure: they take `now` and `rng` and return values, so a whole cluster can
run in one process in virtual time (`tests/simulation/gossip/test_gossip.py`). Nothing is stored on
disk. A restarted node learns its incarnation number from the other members.

Sources: SWIM (Das, Gupta, Motivala 2002); Lifeguard (Dadgar, Phillips, Currey 2018).
"""

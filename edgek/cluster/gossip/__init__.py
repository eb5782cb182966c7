"""Cluster membership: SWIM with Lifeguard, encrypted, over UDP and TCP. It provides a `View`.

`swim.py` is the state machine, and `task.py` runs it on the sockets of `transport.py`. All but
those two are pure: they take `now` and `rng` and return values, so a whole cluster can run in one
process in virtual time (`tests/simulation/gossip/test_gossip.py`). Nothing is stored on disk.
A restarted node learns its incarnation number from the other members.

Sources: SWIM (Das, Gupta, Motivala 2002); Lifeguard (Dadgar, Phillips, Currey 2018).
"""

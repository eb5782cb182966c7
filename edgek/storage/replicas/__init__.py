"""Keeps the copies that VolumeReplicas ask for. The rules are in `controllers/claims/replicas.py`.

`task.py` runs the parts: `sender.py`, `checker.py`, `stopper.py` and `boot.py` on a volume's node,
and `keeper.py` and `failover.py` on a copy's node.
"""

"""Keeps the copies that VolumeReplicas ask for. The rules are in `controllers/claims/replicas.py`.

task.py      runs the parts below, and promotes copies
sender.py    on a volume's node: schedules the passes, which `passes.py` makes
stopper.py   on a volume's node: stops using a volume whose disk dies, or at a shutdown
boot.py      on a volume's node: holds pods back until a promotion can be ruled out
keeper.py    on a copy's node: reports its age, and trashes it
failover.py  on a copy's node: switches a whole project to its copies
"""

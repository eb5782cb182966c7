"""Keeps the copies that VolumeReplicas ask for. The rules are in `controllers/claims/replicas.py`.

task.py     runs the parts below, and promotes copies
sender.py   on a volume's node: makes the passes
keeper.py   on a copy's node: reports its age, and frees it
boot.py     on a volume's node: holds pods back until a promotion can be ruled out
"""

"""`edgek adopt`: takes Compose projects over from Docker, and gives them back.

`plan` and `run` are the take-over, and `undo` has the plan and the run of the way back. Each folder
imports only those after it: `steps`, `needs`, `traefik`, `checks`, `project` and `common`.
"""

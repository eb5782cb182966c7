"""Pure functions that decide which node a pod runs on, and why.

`controllers/scheduler/controller.py` uses them to bind pods, and `edgek why` to explain the result.
"""

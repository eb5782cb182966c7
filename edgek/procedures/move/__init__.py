"""Moves a project to another host, disk or path. `planning` has the plan, and `running` the run."""

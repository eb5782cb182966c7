"""Decides how workloads are updated and rolled back. The package is pure.

An update's state is a record in the workload's annotations, so it outlasts a crash.
`edgek/docs/dev/architecture.md` defines the terms, and follows an update through its phases.
Each part imports only those below it.

controller.py  wraps a workload's controller with all that follows
faults.py      reports the faults of this node's pods on probation
triggers/      what starts an update: an apply, a moved tag or a new image
leaders/       advances an update, a snapshot or a restore by one commit
points/        requests, creates and removes restore points, and plans their restore
attempts/      reads a group's attempt: its members, its data and what it waits for
steps.py       the snapshots and restores of a workload outside a group
records/       the versions, configuration and files that a rollback brings back
probation.py   when a new template passes, or is rolled back
port_check.py  judges a service without a health check by its ports
restarts.py    makes a new template when a ConfigMap or Secret changes
history.py     which images have run on a project's data, and which were undone
"""

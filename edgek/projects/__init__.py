"""Decides about whole projects: their Compose files, their updates and their recovery. It is pure.

A project is a namespace with its workloads, whether a Compose file or plain manifests made them.
It is computed from the cluster's objects, and is not stored. A person's command can act on any
project. The agent acts by itself only on the workloads that a WorkloadPolicy selects.

compose/   reads a Compose project, and translates it into objects
updates/   which image runs and when: probation, restore points and rollback
recovery/  the commits that give a project a new home, or let it go on from copies

The loose modules say what a project consists of, whether it runs, and how it stops and starts.

It may import `controllers` and the packages below that.
"""

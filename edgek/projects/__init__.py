"""What a project is, for the commands, the dashboard and the controllers. The package is pure.

A project is a namespace with its workloads, whether a Compose file or plain manifests made them.
It is computed from the cluster's objects, and is not stored. A person's command can act on any
project. The agent acts by itself only on the workloads that a WorkloadPolicy selects.
A command gets a project by its name from `client/project_objects.py`.

project       a project's workloads, pods, places with data, and own files
membership    which Compose project a plain document belongs to
spared_files  which of its own files a restore or a rollback leaves as they are
state         whether a workload or a whole project runs
stopping      the requests that stop and start workloads
"""

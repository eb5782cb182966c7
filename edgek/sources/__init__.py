"""Turns a file, a folder, a tree, a kustomization or a Compose project into objects with places.

    tree.py      reads files, within a root if there is one, and remembers which
    find.py      chooses the files and projects of a folder
    objects.py   reads one of them
    kustomize.py runs kustomize, and finds the lines that its objects came from
    cluster.py   tells the agent's Compose projects what they already have in the cluster
    process.py   does all of this for the agent, in a child process with limits (child.py)

Nothing here runs an application in Python.
"""

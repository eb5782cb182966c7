"""Reads manifests and Compose projects on the person's machine, and applies them.

A command has one `reader.py:Reader`, which `files.py` and `one_project.py` turn into objects.
`trust.py` and `consent.py` ask before files that pods can write are used. `apply_request.py` sends
the objects, and `pruning.py` deletes those that the files no longer make.
"""

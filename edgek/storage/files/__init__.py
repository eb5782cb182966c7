"""What the programs `file_access.py`, `container_files.py` and `point_files.py` are made of.

They run in Podman's namespaces, so these modules use only the standard library. The CLI imports
them for its own half of a copy.

A pod can change a volume at any moment. Every name is therefore opened relative to the descriptor
of its directory, and the kernel never follows a link. A file is opened for reading only after its
O_PATH descriptor has shown that it is a regular file.
"""

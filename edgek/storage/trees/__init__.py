"""The two walks of users' trees, and the one limit that all copies of them share.

    by_path.py        for a tree that is confined, or that no container can change
    by_descriptor.py  for a tree that a container may be changing, and that is not confined
    limit.py          the longest path that a copy may have

Depth has no limit. So nothing on a user's tree may recurse, as `os.makedirs` and `Path.mkdir` do
for missing parents, or keep a descriptor for each level, as `os.fwalk` and `shutil.rmtree` do.
The programs in Podman's namespaces import these modules, which use only the standard library.
"""

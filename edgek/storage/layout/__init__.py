"""The directories of persistent volumes: their layout, and the checks that precede their use.

    DIRECTORY/NAME                      a provisioned volume; DIRECTORY is that of its StorageClass
    DIRECTORY/.edgek/                   the marker: without it, the disk is not mounted
    DIRECTORY/.edgek/NAME.json          the record of the volume and its claim
    DIRECTORY/.edgek/trash/NAME[.json]  a deleted volume or a former copy, and its record
    DIRECTORY/.edgek/trash/replaced-…   what a restore of single files has replaced
    DIRECTORY/.edgek/removing/          what has left the trash and is being removed
    DIRECTORY/.edgek/copies/NAME/       a snapshot, a replica or a volume on its way here

`edgek.storage.volumes` drives this from the cache.
"""

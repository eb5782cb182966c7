"""A script that fills the disk of a rig."""

# Allocating writes no data, so the rig's disk stays a sparse file.
FILL = """
    size=$(( $(stat -f -c '%a * %S' FOLDER) - LEFT )); n=0
    while [ $size -ge 4096 ]; do
      n=$((n + 1)); fallocate -l $size FOLDER/filler$n && [ LEFT -gt 0 ] && break
      size=$((size / 2))
    done 2> /dev/null; true
"""


def fill(folder: str, left: int = 0) -> str:
    return FILL.replace("FOLDER", folder).replace("LEFT", str(left))

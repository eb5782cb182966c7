"""Trees at the limit of a copy's paths, which `pathlib` can neither make nor read."""

import os
import subprocess
from contextlib import chdir

from edgek.storage.trees.limit import PATH_BYTES_MAX


def path_of(length):
    """Return a path with this many bytes, and few names."""
    return ("x" * 199 + "/") * ((length - 1) // 200) + "f" * ((length - 1) % 200 + 1)


# It is as long as a path may be, and deeper than Python's stack.
DEEPEST = "d/" * 1100 + path_of(PATH_BYTES_MAX - 2201)


def put(top, path, text="deep"):
    *folders, name = path.split("/")
    with chdir(top):
        for folder in folders:
            if not os.path.isdir(folder):
                os.mkdir(folder)
            os.chdir(folder)
        with open(name, "w") as file:
            file.write(text)


def read(top, path):
    with chdir(top), open(path) as file:
        return file.read()


def remove(*tops):
    """pytest would need a descriptor for each level."""
    subprocess.run(["rm", "-rf", *tops], check=True)

"""Makes a folder like a photo library's: a database, and many thumbnails in as many directories.

Usage: python3 photos.py FOLDER FILES

It uses only the standard library, so a host can run it from its input.
"""

from __future__ import annotations

import hashlib
import sys
from pathlib import Path

THUMBNAIL_BYTES = 2000
DATABASE = "library.db"
DATABASE_BYTES = 4 << 20


def thumbnail(number: int) -> str:
    """Return a thumbnail's path. The two levels of its hash spread them over 65,536 directories."""
    name = hashlib.md5(b"%d" % number).hexdigest()
    return f"thumbs/{name[:2]}/{name[2:4]}/{name}.webp"


def content(path: str) -> bytes:
    """Return a file's bytes, which are the same in each library and do not compress."""
    size = DATABASE_BYTES if path == DATABASE else THUMBNAIL_BYTES
    return hashlib.shake_128(path.encode()).digest(size)


def make_library(folder: Path, files: int) -> None:
    """Write the database and that many thumbnails."""
    for path in (DATABASE, *map(thumbnail, range(files))):
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content(path))


if __name__ == "__main__":
    make_library(Path(sys.argv[1]), int(sys.argv[2]))

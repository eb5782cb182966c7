"""Gives a repository of edgek's backups a past, by repeating its newest night on the days before.

restic takes most of a second for each snapshot, so this writes restic's files itself, as the
chapter "References" of restic's manual describes them. Each night gets a snapshot of each volume
with the same files, a point in time that names them, two packs and an index.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import struct
import subprocess
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from edgek.storage.offsite import layout

BLOB_TYPES = ("data", "tree")


class Repository:
    def __init__(self, folder: Path, password: str) -> None:
        self.folder = folder
        self._password = password
        master = json.loads(self.read("cat", "masterkey"))
        keys = master["encrypt"], master["mac"]["k"], master["mac"]["r"]
        self._encrypt, self._mac_k, self._mac_r = map(base64.b64decode, keys)

    def read(self, *args: str) -> bytes:
        argv = ["restic", "--quiet", "--no-cache", "--no-lock", f"--repo={self.folder}", *args]
        return subprocess.check_output(argv, env=os.environ | {"RESTIC_PASSWORD": self._password})

    def add(self, kind: str, document: dict[str, Any]) -> str:
        """Write a snapshot or an index, and return its id."""
        return self._write(kind, self._sealed(json.dumps(document).encode()))

    def add_pack(self, blob_type: str, blob: bytes) -> dict[str, Any]:
        """Write a pack of one blob, and return its entry for an index."""
        sealed, digest = self._sealed(blob), hashlib.sha256(blob).digest()
        header = self._sealed(struct.pack("<BI", BLOB_TYPES.index(blob_type), len(sealed)) + digest)
        pack = self._write("data", sealed + header + struct.pack("<I", len(header)))
        entry = {"id": digest.hex(), "type": blob_type, "offset": 0, "length": len(sealed)}
        return {"id": pack, "blobs": [entry]}

    def _sealed(self, plain: bytes) -> bytes:
        nonce = os.urandom(16)
        text = Cipher(algorithms.AES(self._encrypt), modes.CTR(nonce)).encryptor().update(plain)
        pad = Cipher(algorithms.AES(self._mac_k), modes.ECB()).encryptor().update(nonce)
        return nonce + text + Poly1305.generate_tag(self._mac_r + pad, text)

    def _write(self, kind: str, content: bytes) -> str:
        name = hashlib.sha256(content).hexdigest()
        file = self.folder / kind / (name[:2] if kind == "data" else "") / name
        file.write_bytes(content)
        owner = self.folder.stat()
        os.chown(file, owner.st_uid, owner.st_gid)
        return name


class Night:
    """The newest point in time of a repository, with its volumes."""

    def __init__(self, repository: Repository) -> None:
        self._repository = repository
        listing = repository.read("snapshots", "--json")
        self._snapshots = {each.pop("id")[: layout.ID_CHARS]: each for each in json.loads(listing)}
        self._point = layout.points(layout.parse(listing))[-1]
        self._volumes = [part for part in self._point.parts if part.get("volume")]
        own = self._point.saved.id
        self._tree = json.loads(repository.read("cat", "blob", self._snapshots[own]["tree"]))
        self._file = repository.read("dump", own, f"/{layout.OBJECTS}").decode()

    def repeat(self, days_before: int) -> int:
        """Write it again for an earlier day, and return the number of new snapshots."""
        tokens = {self._point.saved.get("run"), *(part.get("instant") for part in self._volumes)}
        renamed = {token: os.urandom(len(token) // 2).hex() for token in tokens if token}

        def moved(text: str) -> str:
            for old, new in renamed.items():
                text = text.replace(old, new)
            shift = timedelta(days_before)
            day = r"\d{4}-\d\d-\d\d(?=T)"
            return re.sub(day, lambda found: str(date.fromisoformat(found[0]) - shift), text)

        def add_snapshot(like: layout.Saved, **changes: str) -> str:
            snapshot = json.loads(moved(json.dumps(self._snapshots[like.id]))) | changes
            snapshot["tags"] = [tag for tag in snapshot["tags"] if not tag.startswith("draft=")]
            return self._repository.add("snapshots", snapshot)[: layout.ID_CHARS]

        for volume in self._volumes:
            renamed[volume.id] = add_snapshot(volume)
        about, _, objects = self._file.partition("\n")
        add_snapshot(self._point.saved, tree=self._add_file(f"{moved(about)}\n{objects}".encode()))
        return len(self._volumes) + 1

    def _add_file(self, content: bytes) -> str:
        """Write a point's file, and return the id of its tree."""
        data = self._repository.add_pack("data", content)
        (node,) = self._tree["nodes"]
        node = node | {"size": len(content), "content": [data["blobs"][0]["id"]]}
        tree = self._repository.add_pack("tree", json.dumps({"nodes": [node]}).encode() + b"\n")
        self._repository.add("index", {"packs": [data, tree]})
        return str(tree["blobs"][0]["id"])


def add_earlier_nights(folder: Path, password: str, snapshots: int) -> None:
    """Add nights until the repository in this folder has at least that many snapshots."""
    night = Night(Repository(folder, password))
    count, days = len(os.listdir(folder / "snapshots")), 0
    while count < snapshots:
        days += 1
        count += night.repeat(days)

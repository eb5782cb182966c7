"""Remembers which images were pulled with credentials, and who may use them.

Each such image has grants. "REPOSITORY UID" says that the Secret with that uid could pull it from
that repository, and "REPOSITORY *" that no credentials were needed. Grants are no secret, and
travel with the image. A salted, slow hash of the credentials stays on this host, so that a Secret
that was deleted and created again still works offline. An image without a record is open to all.

A pull is noted before it starts, so a crash cannot leave a private image open.

Source: the rules of Kubernetes' KEP-2535, "Ensure secret pulled images".
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import orjson
import trio

from edgek.errors import RuntimeFailed, StoreUnavailable, Unavailable
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import Runtime
from edgek.images.grants import grant, is_granted
from edgek.util import files

FILE = "private-images.json"
GRANTS_MAX = 16  # for one image; the oldest must ask the registry again
HASH_ROUNDS = 100_000


class ImageAccess:
    """Methods raise Unavailable if the file cannot be read or written."""

    def __init__(self, state_dir: Path, runtime: Runtime) -> None:
        self._path = state_dir / FILE
        self._runtime = runtime
        self._loaded = False
        self._images: dict[str, dict[str, str]] = {}  # id -> grant -> "SALT:HASH" or ""
        self._pulling: dict[str, str] = {}  # reference -> the id that it meant before the pull
        self._active: list[str] = []  # the references of the pulls under way
        self._saved = b""
        self._writing = trio.Lock()

    async def settle(self) -> None:
        """Close the images that unfinished pulls have stored. Call it before `grants`."""
        self._load()
        for reference, before in tuple(self._pulling.items()):
            image = await self._runtime.image(reference)
            if image is not None and image.id != before and reference in self._pulling:
                self._images.setdefault(image.id, {})
            if reference not in self._active:
                self._pulling.pop(reference, None)
        with suppress(Unavailable):  # The file still lists the pulls.
            await self._save()

    def grants(self, id: str) -> tuple[str, ...] | None:
        """None if the image is open to all."""
        return tuple(self._images[id]) if id in self._images else None

    async def allows(self, id: str, reference: str, known: Sequence[Credentials]) -> bool:
        await self.settle()
        record = self._images.get(id)
        if record is None or is_granted(record, reference, known):
            return True
        repository = image_names.repository(reference)
        for given, proof in tuple(record.items()):
            for credentials in known if proof and given.startswith(f"{repository} ") else ():
                if await _proof(credentials, proof.partition(":")[0]) == proof:
                    record[grant(reference, credentials)] = proof
                    return True
        return False

    @asynccontextmanager
    async def pulling(self, reference: str, before: str) -> AsyncIterator[None]:
        """Surround a pull with credentials. `before` is the id of the local image, if any."""
        await self.settle()
        self._pulling.setdefault(reference, before)
        self._active.append(reference)
        try:
            await self._save()
            yield
        except StoreUnavailable as error:  # As after any failed pull, a local image may still run.
            raise RuntimeFailed(error.message) from error
        finally:
            self._active.remove(reference)

    async def pulled(
        self, reference: str, before: str, id: str, credentials: Credentials | None
    ) -> None:
        self._load()
        if id in self._images or (credentials is not None and id != before):
            record, given = self._images.setdefault(id, {}), grant(reference, credentials)
            if not record.get(given):
                record[given] = await _proof(credentials) if credentials else ""
            self._images[id] = dict(tuple(record.items())[-GRANTS_MAX:])
        self._pulling.pop(reference, None)
        await self._save()

    async def receiving(self, id: str, grants: Iterable[str]) -> None:
        """Close an image before it is copied from a peer."""
        self._load()
        record = dict.fromkeys(grants, "") | self._images.get(id, {})
        self._images[id] = dict(tuple(record.items())[-GRANTS_MAX:])
        await self._save()

    async def forget(self, ids: Iterable[str]) -> None:
        """Drop the records of images that were removed."""
        self._load()
        for id in ids:
            self._images.pop(id, None)
        await self._save()

    def _load(self) -> None:
        if self._loaded:
            return
        try:
            self._images, self._pulling = orjson.loads(self._path.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError, TypeError) as error:
            hint = "if it is damaged, remove it; every pod may then use this host's images"
            raise Unavailable(f"read {self._path}: {error}", hint=hint) from error
        self._loaded, self._saved = True, orjson.dumps((self._images, self._pulling))

    async def _save(self) -> None:
        async with self._writing:
            data = orjson.dumps((self._images, self._pulling))
            if data != self._saved:
                await trio.to_thread.run_sync(files.write_private, self._path, data)
                self._saved = data


async def _proof(credentials: Credentials, salt: str = "") -> str:
    salt = salt or os.urandom(16).hex()
    derived = await trio.to_thread.run_sync(
        hashlib.pbkdf2_hmac, "sha256", credentials.header().encode(), salt.encode(), HASH_ROUNDS
    )
    return f"{salt}:{derived.hex()}"

"""Stores join tokens in `cluster/tokens.json`. Every change is synced before the call returns."""

from __future__ import annotations

import os
from pathlib import Path

from edgek.cluster.security import tokens
from edgek.cluster.security.tokens import TokenRecord, TokenStore
from edgek.util import files

FILE = "tokens.json"
FORMAT = 1


class TokenFile:
    """Reads the file when first asked. One per agent; calls do not interleave (no await inside)."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / FILE
        self._issued: TokenStore | None = None

    @property
    def issued(self) -> TokenStore:
        """Raises Invalid or StoreUnavailable."""
        if self._issued is None:
            data = files.read_private(self._path)
            found = {} if data is None else files.load(data, FORMAT, str(self._path))
            self._issued = tokens.read(found) if found else TokenStore()
        return self._issued

    def issue(self, *, ttl_s: int, uses: int, now: float) -> tuple[TokenRecord, bytes]:
        """As `tokens.issue`; raises StoreUnavailable too, and then nothing changed."""
        new, record, secret = tokens.issue(self.issued, os.urandom, ttl_s=ttl_s, uses=uses, now=now)
        self._save(new)
        return record, secret

    def redeem(
        self, id_: str, secret: bytes, *, public_key: str, node_name: str, now: float
    ) -> None:
        """As `tokens.redeem`; the use is on disk when it returns."""
        self._save(
            tokens.redeem(
                self.issued, id_, secret, public_key=public_key, node_name=node_name, now=now
            )
        )

    def revoke(self, id_: str) -> None:
        self._save(tokens.revoke(self.issued, id_))

    def _save(self, issued: TokenStore) -> None:
        if issued != self.issued:
            files.write_private(self._path, files.dump(tokens.document(issued), FORMAT))
            self._issued = issued

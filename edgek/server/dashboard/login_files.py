"""Stores this host's lasting logins. Each has its own file, so revoking needs no free space."""

from __future__ import annotations

import hashlib
import logging
from pathlib import Path

from attrs import asdict

from edgek.errors import EdgekError
from edgek.util import files
from edgek.util.classes import frozen

log = logging.getLogger(__name__)

FORMAT = 1
ID_CHARS = 10
TIME_MAX = 10**11  # It is in the year 5138, which can still be shown as a date.


@frozen(kw_only=True)
class Login:
    """Who asked for a login. It holds no role and no groups, which are looked up at each use."""

    token_sha256: str
    cluster: str
    user: str
    uid: str  # That of the User, or the number of the host's account that used the socket.
    key_fingerprint: str  # That of the User, or "" for an account of the host.
    address: str  # The browser had it when it logged in.
    created: int
    expires: int
    user_expires: int = 0  # The User's expiry as this host last saw it, or 0 for none.

    @property
    def id(self) -> str:
        return self.token_sha256[:ID_CHARS]


def hash_of(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


class LoginFiles:
    """It reads the folder once. A file that cannot be read lets nobody in."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._by_hash: dict[str, Login] = {}
        for path in folder.glob("*.json"):
            try:
                login = _read(path)
            except (EdgekError, KeyError, TypeError, ValueError) as error:
                log.warning("login.unreadable path=%s error=%r", path, error)
                continue
            if path == self._path(login):  # A copy would outlive the revocation.
                self._by_hash[login.token_sha256] = login

    def oldest_first(self) -> list[Login]:
        return sorted(self._by_hash.values(), key=lambda login: login.created)

    def find(self, token: str) -> Login | None:
        return self._by_hash.get(hash_of(token))

    def add(self, login: Login) -> None:
        """Raises StoreUnavailable."""
        files.write_private(self._path(login), files.dump(asdict(login), FORMAT))
        self._by_hash[login.token_sha256] = login

    def remove(self, login: Login) -> None:
        """Raises StoreUnavailable, and the login then stays."""
        files.remove(self._path(login))
        del self._by_hash[login.token_sha256]

    def _path(self, login: Login) -> Path:
        return self._folder / f"{login.id}.json"


def _read(path: Path) -> Login:
    saved = files.load(files.read_private(path) or b"", FORMAT, path.name)
    return Login(
        token_sha256=str(saved["token_sha256"]),
        cluster=str(saved["cluster"]),
        user=str(saved["user"]),
        uid=str(saved["uid"]),
        key_fingerprint=str(saved["key_fingerprint"]),
        address=str(saved["address"]),
        created=_time(saved["created"]),
        expires=_time(saved["expires"]),
        user_expires=_time(saved.get("user_expires", 0)),
    )


def _time(saved: float) -> int:
    if not 0 <= saved < TIME_MAX:
        raise ValueError(f"{saved} is not a time in seconds")
    return int(saved)

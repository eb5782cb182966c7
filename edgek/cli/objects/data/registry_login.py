"""Builds the Docker configuration that a Secret for imagePullSecrets holds."""

from __future__ import annotations

import base64
import json
import sys

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.reading import content, standard_input
from edgek.host.runtime.image_names import HUB_LOGIN
from edgek.util.safe_text import decoded, undecodable

KEY = ".dockerconfigjson"


def from_options(
    piped: bool, server: str | None, username: str | None, password: str | None, email: str | None
) -> bytes:
    """Asks for the password on a terminal, unless it is given or `piped`. Raises Failure."""
    if not username:
        raise Failure("the user name is missing", "give --docker-username USER or --from-file FILE")
    if piped and password is not None:
        raise Failure("give either --docker-password or --docker-password-stdin, not both")
    if password is None and sys.stdin.isatty():
        password = Terminal().prompt(f"Password of {username}", hidden=True)
    elif piped:
        try:
            password = decoded(standard_input(), verbatim=True).rstrip("\r\n")
        except UnicodeDecodeError as error:
            message = f"read the password: {undecodable(error)}"
            raise Failure(message, "save its file as UTF-8") from None
    if not password:
        raise Failure("the password is missing", "pipe it in, with --docker-password-stdin")
    pair = f"{username}:{password}".encode(errors="surrogateescape")
    login = {"username": username, "password": password, **({"email": email} if email else {})}
    login["auth"] = base64.b64encode(pair).decode()
    return json.dumps({"auths": {server or HUB_LOGIN: login}}).encode()


def from_file(file: str) -> bytes:
    """The logins of a file that `docker login` or `podman login` wrote. Raises Failure."""
    file = file.removeprefix(f"{KEY}=")  # kubectl's spelling
    hint = "give --docker-server and --docker-username instead"
    try:
        auths = json.loads(content(file))["auths"]
        usable = {
            server: login
            for server, login in auths.items()
            if any(login.get(key) for key in ("auth", "password", "identitytoken"))
        }
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        raise Failure(f'{file} is not JSON with "auths" in it', hint) from None
    if not usable:
        raise Failure(f"{file} holds no password: a credential helper may keep them", hint)
    return json.dumps({"auths": usable}).encode()

"""Carries over what Docker knows of the registries of a project: logins, mirrors and plain HTTP.

The images themselves are copied from Docker, so all this serves later pulls and updates. Passwords
never reach a message or an argument.

Source: Docker's cli/config/configfile/file.go, and the protocol of docker-credential-helpers.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import os
import pwd
import re
import socket
import subprocess
import tomllib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.host.install import system
from edgek.host.runtime import image_names, registries
from edgek.host.runtime.credentials import CONFIG_JSON, KEYS
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.common.messages import Say
from edgek.procedures.adopt.project.images import Image
from edgek.procedures.docker import docker
from edgek.projects.compose.names import dns_name
from edgek.util import atomic
from edgek.util.classes import field, frozen

SETTINGS = system.MANIFESTS / "agent.toml"
HELPER_S = 60.0  # for a credential helper, which may ask for a passphrase


@frozen
class Login:
    registry: str
    user: pwd.struct_passwd
    file: Path
    server: str  # the registry as the file names it
    helper: str  # It keeps the password, unless it is "".
    entry: Doc = field(repr=False)

    @property
    def secret(self) -> str:
        """The name of the Secret for this user's logins."""
        return dns_name(f"docker-login-{self.user.pw_name}")

    def __str__(self) -> str:
        kept_in = f"docker-credential-{self.helper}" if self.helper else self.file
        return f"{self.user.pw_name}'s login at {self.registry} ({kept_in})"


def _hosts_of(images: Iterable[Image]) -> list[str]:
    """Return the registries that these images came from."""
    return sorted({image_names.full(i.written).partition("/")[0] for i in images if i.is_pulled})


def logins(hosts: Collection[str]) -> list[Login]:
    """Return the logins at these registries of the person behind sudo and of root."""
    found = []
    for uid in dict.fromkeys((int(os.environ.get("SUDO_UID", 0)), 0)):
        user = pwd.getpwuid(uid)
        moved = os.environ.get("DOCKER_CONFIG") if uid == 0 else None
        file = Path(moved or Path(user.pw_dir, ".docker"), "config.json")
        # Docker goes on without a file that it cannot read, too.
        with suppress(OSError, ValueError, TypeError, AttributeError):
            found += [login for login in _logins_in(file, user) if login.registry in hosts]
    return found


def _logins_in(file: Path, user: pwd.struct_passwd) -> Iterator[Login]:
    """Yield the logins that one of Docker's config.json files has or refers to."""
    config = json.loads(file.read_bytes())
    entries = config.get("auths") or {}
    helpers = config.get("credHelpers") or {}
    for server in entries | helpers:
        helper = str(helpers.get(server, config.get("credsStore")) or "")
        entry = entries.get(server) or {}
        if helper or any(entry.get(key) for key in ("auth", "password", "identitytoken")):
            # Any other path stays, as that of the tokens beside a web login at Docker Hub.
            host = re.sub("^https?://|(/v[12])?/?$", "", server)
            host = re.sub(r"^(index|registry-1)\.docker\.io$", image_names.HUB, host)
            yield Login(host, user, file, server, helper, entry)


def _credentials(login: Login) -> Doc:
    """Return a login as an entry of `auths`. A helper is run as its user. Raises Failure."""
    if not login.helper:
        return login.entry
    user = login.user
    path = f"{user.pw_dir}/.local/bin:{user.pw_dir}/bin:{os.environ.get('PATH', os.defpath)}"
    bus = f"unix:path=/run/user/{user.pw_uid}/bus"  # A desktop's keyring answers there.
    try:
        done = subprocess.run(
            [f"docker-credential-{login.helper}", "get"],
            input=login.server.encode(),
            capture_output=True,
            check=True,
            timeout=HELPER_S,
            user=user.pw_uid,
            group=user.pw_gid,
            extra_groups=os.getgrouplist(user.pw_name, user.pw_gid),
            cwd="/",
            env={"HOME": user.pw_dir, "PATH": path, "DBUS_SESSION_BUS_ADDRESS": bus},
        )
        answer = json.loads(done.stdout)
        name, password = answer["Username"], answer["Secret"]
    except OSError, subprocess.SubprocessError, ValueError, KeyError, TypeError:
        raise Failure("its helper gives no password") from None
    if name == "<token>":
        return {"identitytoken": password}
    return {"auth": base64.b64encode(f"{name}:{password}".encode()).decode()}


def _copy_logins(wanted: Sequence[Login], namespace: str, say: Say) -> None:
    """Store logins in Secrets of the namespace, and have its pods use them. Raises Failure."""
    auths: dict[str, Doc] = {}
    for login in wanted:
        server = image_names.HUB_LOGIN if login.registry == image_names.HUB else login.registry
        try:
            entry = _credentials(login)
        except Failure as failure:
            say(f"{login} is not copied, because {failure.message}. See `edgek help images`.")
        else:
            auths.setdefault(login.secret, {})[server] = entry
            say(f"copying {login} into the Secret {login.secret}")
    if not auths:
        return
    account = cluster.every("ServiceAccount", namespace).get("default", {})
    names = [*(each["name"] for each in account.get("imagePullSecrets", ())), *auths]
    docs: list[Doc] = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}]
    for name, entries in auths.items():
        data = {KEYS[CONFIG_JSON]: json.dumps({"auths": entries})}
        docs.append(cluster.manifest("Secret", namespace, name, type=CONFIG_JSON, stringData=data))
    references = [{"name": name} for name in dict.fromkeys(names)]
    docs.append(
        cluster.manifest("ServiceAccount", namespace, "default", imagePullSecrets=references)
    )
    cluster.apply(docs)


def settings(hosts: Collection[str]) -> dict[str, list[str]]:
    """Return the entries that agent.toml lacks to reach these registries as Docker does."""
    if not hosts:
        return {}
    config = docker.info().get("RegistryConfig") or {}
    mirrors = []
    for url in config.get("Mirrors") or () if image_names.HUB in hosts else ():
        entry = f"{image_names.HUB}={url.removeprefix('https://').rstrip('/')}"
        with suppress(ValueError):  # It has a password, or a name that Podman takes for no host.
            mirrors.append((entry, registries.mirror(entry)[1].partition("/")[0]))
    wanted = {
        "registry_mirrors": [entry for entry, _ in mirrors],
        "registries_insecure": [
            host
            for host in dict.fromkeys((*hosts, *(host for _, host in mirrors)))
            if _is_insecure(host, config)
        ],
    }
    try:
        present = tomllib.loads(_settings_text())
    except ValueError as error:
        raise Failure(f"{SETTINGS} cannot be read: {error}", "correct it first") from None
    lacking = {key: [e for e in wanted[key] if e not in present.get(key, ())] for key in wanted}
    return {key: entries for key, entries in lacking.items() if entries}


def _is_insecure(host: str, config: Doc) -> bool:
    """Return whether Docker asks a registry by plain HTTP, or without verifying its certificate."""
    try:
        registries.registry(host)
    except ValueError:  # The agent would not start with it.
        return False
    if index := (config.get("IndexConfigs") or {}).get(host):
        return not index["Secure"]
    networks = [
        ipaddress.ip_network(n, strict=False) for n in config.get("InsecureRegistryCIDRs") or ()
    ]
    with suppress(OSError, ValueError):
        address = ipaddress.ip_address(socket.gethostbyname(host.partition(":")[0]))
        return any(address in network for network in networks)
    return False


def _settings_text() -> str:
    """Return the text of agent.toml, or "" if there is none."""
    return SETTINGS.read_text(encoding="utf-8-sig") if SETTINGS.exists() else ""


def with_entries(text: str, more: Mapping[str, Sequence[str]]) -> str | None:
    """Return TOML with more entries in some lists, or None if no simple edit does that."""
    wanted = tomllib.loads(text)
    for key, entries in more.items():
        if key not in wanted:
            text = f"{key} = {json.dumps(entries)}\n{text}"
        elif opening := re.search(rf"^[ \t]*{key} *= *\[", text, re.MULTILINE):
            added = "".join(f"{json.dumps(entry)}, " for entry in entries)
            text = text[: opening.end()] + added + text[opening.end() :]
        else:
            return None
        wanted[key] = [*entries, *wanted.get(key, ())]
    with suppress(ValueError):
        return text if tomllib.loads(text) == wanted else None
    return None


def _can_write(more: Mapping[str, Sequence[str]]) -> bool:
    """Return whether this command can add entries to agent.toml, and make the agent use them."""
    is_plain = not SETTINGS.is_symlink() and with_entries(_settings_text(), more) is not None
    return is_plain and system.has_systemd()


def _shown(more: Mapping[str, Sequence[str]]) -> str:
    """Return settings as they are written in agent.toml."""
    return " and ".join(f"{key} = {json.dumps(entries)}" for key, entries in more.items())


def _write_settings(hosts: Collection[str], say: Say) -> None:
    """Add what agent.toml lacks for these registries, and restart the agent. Pods keep running."""
    more = settings(hosts)
    if not more or not _can_write(more):
        return
    say(f"adding {_shown(more)} to {SETTINGS}, and restarting the agent")
    before = SETTINGS.stat() if SETTINGS.exists() else None
    with atomic.draft(SETTINGS) as file:  # The agent can read it from the moment that it is there.
        file.write((with_entries(_settings_text(), more) or "").encode())
        if before:
            os.fchown(file.fileno(), before.st_uid, before.st_gid)
        os.fchmod(file.fileno(), before.st_mode & 0o777 if before else 0o644)
    if system.run("systemctl", "restart", "edgek.service", check=False).returncode:
        raise Failure(f"the agent does not start with {SETTINGS}", "see `journalctl -u edgek`")


def carry_over(
    images: Iterable[Image], namespace: str, say: Say, agrees: Callable[[str], bool]
) -> None:
    """Do what `notes` has announced. A login is copied if the person `agrees` to a question."""
    hosts = _hosts_of(images)
    _write_settings(hosts, say)
    agreed = [
        login for login in logins(hosts) if agrees(f"Copy {login} into the namespace {namespace}?")
    ]
    _copy_logins(agreed, namespace, say)


def notes(images: Iterable[Image]) -> Iterator[str]:
    """Yield what the plan says about the registries of a project's images."""
    hosts = _hosts_of(images)
    for login in logins(hosts):
        expiry = " It is not renewed if it expires." if login.helper else ""
        yield f"For updates, {login} is copied to the projects that need it.{expiry}"
    more = settings(hosts)
    for setting in (_shown({key: [entry]}) for key in more for entry in more[key]):
        if _can_write(more):
            yield f"As in Docker, {SETTINGS} gets {setting}. Other hosts need that too."
        else:
            yield f"For updates, add {setting} to {SETTINGS}, and restart the agent."

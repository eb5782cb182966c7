"""Reads from Podman's own files where a pull would go. They include agent.toml's settings
(`runtime/podman/registry_config.py`). The functions block.

Podman 6 adds the folders for rootless users and those below /usr/share. They are read whatever the
version, since only that version's packages and users make them.

Source: containers-registries.conf(5), containers-registries.conf.d(5), containers-certs.d(5).
"""

from __future__ import annotations

import os
import re
import ssl
import tomllib
from pathlib import Path

from edgek.errors import Forbidden
from edgek.util.classes import frozen
from edgek.util.net.http_client import unverified_tls, verified_tls

ETC, SHARE = Path("/etc"), Path("/usr/share")


@frozen
class TagLocation:
    host: str
    path: str  # of the repository
    tag: str
    insecure: bool
    tls: ssl.SSLContext


def places(name: str, own: Path) -> list[TagLocation]:
    """Return the mirrors of a full image name, and then its registry. `own` is the user's folder
    of Podman's settings. Raises Forbidden."""
    try:
        return _places(name, own)
    except (OSError, ValueError, KeyError) as error:
        raise Forbidden(f"Podman's registry settings cannot be used: {error}") from None


def _places(name: str, own: Path) -> list[TagLocation]:
    documents = (tomllib.loads(file.read_text()) for file in _files(own))
    listed = (table for document in documents for table in document.get("registry", ()))
    tables = {(table.get("prefix") or table["location"]).rstrip("/"): table for table in listed}
    table, head = {}, ""
    for prefix in sorted(tables, key=len):  # The longest one counts.
        if match := re.match(re.escape(prefix).replace(r"\*", "[^/]*") + "(?=[/:@]|$)", name):
            table, head = tables[prefix], match[0]
    if table.get("blocked"):
        raise Forbidden(f"{head} is blocked in Podman's registries.conf")
    mirrors = () if table.get("mirror-by-digest-only") else table.get("mirror", ())
    found = []
    for entry in (*(m for m in mirrors if m.get("pull-from-mirror") != "digest-only"), table):
        host, _, rest = (entry.get("location", head).rstrip("/") + name[len(head) :]).partition("/")
        path, _, tag = rest.rpartition("@" if "@" in rest else ":")
        insecure = bool(entry.get("insecure"))
        found.append(TagLocation(host, path, tag, insecure, _tls(host, insecure, own)))
    return found


def _files(own: Path) -> list[Path]:
    """Return the files of settings. Each overrides those before it."""
    own_drop_ins = sorted(own.glob("registries.conf.d/*.conf"))
    if (own / "registries.conf").exists():
        return [own / "registries.conf", *own_drop_ins]
    main = [*ETC.glob("containers/registries.conf"), *SHARE.glob("containers/registries.conf")]
    drop_ins: dict[str, Path] = {}
    for folder in _system_folders("registries", "conf.d"):
        for file in folder.glob("*.conf"):
            drop_ins.setdefault(file.name, file)
    return [*main[:1], *(drop_ins[name] for name in sorted(drop_ins)), *own_drop_ins]


def _system_folders(name: str, suffix: str) -> list[Path]:
    """Return the system's folders for one kind of setting. Each overrides those after it."""
    rootless = f"{name}.rootless.{suffix}"
    below = (f"{rootless}/{os.getuid()}", rootless, f"{name}.{suffix}")
    return [top / "containers" / folder for top in (ETC, SHARE) for folder in below]


def _tls(host: str, insecure: bool, own: Path) -> ssl.SSLContext:
    folders = (own / "certs.d", *_system_folders("certs", "d"), ETC / "docker" / "certs.d")
    folder = next((it / host for it in folders if (it / host).is_dir()), None)
    if folder is None:
        return unverified_tls() if insecure else verified_tls()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_default_certs()
    for file in folder.glob("*.crt"):
        context.load_verify_locations(file)
    for file in folder.glob("*.cert"):
        context.load_cert_chain(file, file.with_suffix(".key"), password="")
    if insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context

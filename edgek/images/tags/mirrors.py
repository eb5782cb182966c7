"""Reads from Podman's own files where a pull would go. They include agent.toml's settings
(`runtime/podman/registry_config.py`). The functions block.

Source: containers-registries.conf(5), containers-registries.conf.d(5), containers-certs.d(5).
"""

from __future__ import annotations

import re
import ssl
import tomllib
from pathlib import Path

from edgek.errors import Forbidden
from edgek.util.classes import frozen
from edgek.util.http_client import unverified_tls, verified_tls

ETC = Path("/etc")


@frozen
class Place:
    host: str
    path: str  # of the repository
    tag: str
    insecure: bool
    tls: ssl.SSLContext


def places(name: str, own: Path) -> list[Place]:
    """Return the mirrors of a full image name, and then its registry. `own` is the user's folder
    of Podman's settings. Raises Forbidden."""
    try:
        return _places(name, own)
    except (OSError, ValueError, KeyError) as error:
        raise Forbidden(f"Podman's registry settings cannot be used: {error}") from None


def _places(name: str, own: Path) -> list[Place]:
    folders = [own] if (own / "registries.conf").exists() else [ETC / "containers", own]
    files = [*folders[0].glob("registries.conf")]
    files += [file for it in folders for file in sorted(it.glob("registries.conf.d/*.conf"))]
    listed = (
        table for file in files for table in tomllib.loads(file.read_text()).get("registry", ())
    )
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
        found.append(Place(host, path, tag, insecure, _tls(host, insecure, own)))
    return found


def _tls(host: str, insecure: bool, own: Path) -> ssl.SSLContext:
    folders = (it / "certs.d" / host for it in (own, ETC / "containers", ETC / "docker"))
    if (folder := next(filter(Path.is_dir, folders), None)) is None:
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

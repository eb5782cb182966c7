"""Copies the certificates that Traefik serves into Secrets, and says how they are renewed.

Each host name gets the Secret that the translation looks for. One from an ACME resolver is marked
as cert-manager marks its own, so the default issuer keeps it until it is due, and then renews it.
"""

from __future__ import annotations

import base64
import json
import shlex
import time
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from attrs import Factory, define

from edgek.api.document import Doc, annotations_of
from edgek.api.kinds.certificate import ISSUED_FOR
from edgek.api.kinds.issuer import DEFAULT, GROUP
from edgek.network.routes.certificates import Validity, pair, validity
from edgek.procedures.adopt.traefik.configuration import Settings, Traefik, below, is_set, sections
from edgek.projects.compose.names import dns_name
from edgek.projects.compose.services.routers import secret_for


class Held(NamedTuple):
    """A certificate of Traefik's. The chain and the key are in base64, as in a Secret."""

    chain: str
    key: str
    dates: Validity
    resolver: str  # "" for one of the file provider


@define
class TakenCertificates:
    secrets: list[Doc] = Factory(list)
    notes: list[str] = Factory(list)
    doubts: list[str] = Factory(list)
    reminders: list[str] = Factory(list)  # what the person still has to do


def carry(
    traefik: Traefik, hosts: Collection[str], namespace: str, issuers: Sequence[Doc], now: float
) -> TakenCertificates:
    """Return what becomes of the certificates of these host names, given the ClusterIssuers."""
    outcome = TakenCertificates()
    unread: list[str] = []
    held = [*_of_resolvers(traefik, unread), *_of_files(traefik, unread)]
    default = next((each for each in issuers if annotations_of(each).get(DEFAULT) == "true"), None)
    is_acme = default is not None and "acme" in default["spec"]
    lacking = []
    for host in sorted(hosts):
        fitting = (each for each in held if each.dates.covers(host) and now < each.dates.not_after)
        best = max(fitting, key=lambda each: each.dates.not_after, default=None)
        if best is None:
            lacking.append(host)
            continue
        issuer = default["metadata"]["name"] if default else _issuer_name(traefik)
        is_renewable = bool(best.resolver) and (is_acme or default is None)
        outcome.secrets.append(_secret(namespace, host, best, issuer if is_renewable else ""))
        until = time.strftime("%Y-%m-%d", time.gmtime(best.dates.not_after))
        note = f"{host} keeps its certificate, which is valid until {until}."
        if is_renewable and default:
            note += f" The issuer {issuer} renews it."
        elif is_renewable:
            command = _issuer_command(traefik, best.resolver)
            outcome.reminders.append(f"No certificate is renewed until you run:\n{command}")
        else:
            note += " Nothing renews it, and `edgek status` says how to replace it 14 days before."
        outcome.notes.append(note)
    if lacking:
        gets = "a self-signed one until there is an issuer (`edgek help certificates`)"
        if default:
            name = default["metadata"]["name"]
            gets = f"one of the issuer {name} if the router has `tls`, or else a self-signed one"
        text = f"Traefik has no valid certificate for {', '.join(lacking)}. Clients get {gets}."
        if unread:
            outcome.doubts.append(
                f"edgek cannot use Traefik's {', '.join(unread)}. Without it: {text}"
            )
        else:
            outcome.notes.append(text)
    outcome.reminders = outcome.reminders[:1]
    return outcome


def _resolvers(traefik: Traefik) -> dict[str, Settings]:
    return sections(traefik.static, "certificatesresolvers")


def _issuer_name(traefik: Traefik) -> str:
    """Return the name that the printed command gives the default issuer."""
    return dns_name(min(_resolvers(traefik), default="public"))


def _issuer_command(traefik: Traefik, resolver: str) -> str:
    """Return the command that creates a default issuer like one of Traefik's resolvers."""
    acme = below(_resolvers(traefik)[resolver], "acme")
    words = [_issuer_name(traefik), "--acme", acme.get("caserver", "letsencrypt"), "--default"]
    if "email" in acme:
        words += ["--email", acme["email"]]
    remark = ""
    if is_set(acme, "dnschallenge"):
        words += ["--dns", acme.get("dnschallenge.provider", ""), "--token-file", "token.txt"]
        remark = "with the provider's token in that file; see `edgek help certificates`"
    elif not is_set(acme, "httpchallenge"):
        remark = "the CA must reach port 80, since edgek has no TLS challenge"
    if any(key.startswith(("eab.", "cacertificates")) for key in acme):
        remark = "add its account binding or its CA's roots; see `edgek help certificates`"
    return f"sudo edgek issuer create {shlex.join(words)}" + (f"  # {remark}" if remark else "")


def _secret(namespace: str, host: str, held: Held, issuer: str) -> Doc:
    """Return the Secret for a host name. With an `issuer`, that may replace its certificate."""
    name = secret_for(host)
    marks = {ISSUED_FOR: name, f"{GROUP}/issuer-name": issuer} if issuer else {}
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": namespace, "annotations": marks},
        "type": "kubernetes.io/tls",
        "data": {"tls.crt": held.chain, "tls.key": held.key},
    }


def _checked(chain: str, key: str, resolver: str = "") -> Held:
    """Return a certificate that edgek's proxy can serve. Raises ValueError."""
    dates = validity(chain)
    if dates is None or pair(chain, key)[1]:
        raise ValueError
    return Held(chain, key, dates, resolver)


def _of_resolvers(traefik: Traefik, unread: list[str]) -> Iterator[Held]:
    """Yield the certificates in each resolver's acme.json. What is unusable goes into `unread`."""
    for resolver, settings in _resolvers(traefik).items():
        if not is_set(settings, "acme"):
            unread.append(f"resolver {resolver}")
            continue
        path = settings.get("acme.storage", "acme.json")
        data = traefik.read(path)
        try:
            stored = json.loads(b"null" if data is None else data or b"{}")
            accounts = [stored[name] for name in stored if name.lower() == resolver]
            entries = [entry for account in accounts for entry in account["Certificates"] or ()]
        except ValueError, KeyError, TypeError, AttributeError:
            unread.append(path)
            continue
        for entry in entries:
            try:
                yield _checked(entry["certificate"], entry["key"], resolver)
            except ValueError, KeyError, TypeError:
                unread.append(f"certificate in {path}")


def _of_files(traefik: Traefik, unread: list[str]) -> Iterator[Held]:
    """Yield the certificates that the file provider names, by their paths or as text."""
    settings = below(traefik.dynamic, "tls")
    for name in (key.removesuffix(".certfile") for key in settings if key.endswith(".certfile")):
        given = settings[f"{name}.certfile"], settings.get(f"{name}.keyfile", "")
        parts = (
            text.encode() if "-----" in text else text and traefik.read(text) for text in given
        )
        try:
            yield _checked(*(base64.b64encode(part or b"").decode() for part in parts))
        except ValueError:
            unread.append("certificate in its files" if "-----" in given[0] else given[0])

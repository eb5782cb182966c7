"""The DNS providers. Each returns two functions, which add and remove one TXT record.

Besides lexicon's own options, `zone` corrects the zone that was found, and `ttl` is 3600 s by
default.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import dns.query
import dns.rcode
import dns.tsig
import dns.update
import requests
from dns.nameserver import Do53Nameserver

from edgek.controllers.certificates.acme.model import AcmeFailed

Change = tuple[Callable[[], object], Callable[[], object]]

CLOUDFLARE = "https://api.cloudflare.com/client/v4"
_TTL_S = 60
_TIMEOUT_S = 20
_NO_PROVIDERS = ("auto", "localzone")  # One guesses whom to contact, and one writes local files.
# How to give a key to the providers that would otherwise read it from a file.
_KEY_FORMS = {
    "googleclouddns": ", as base64:: followed by the key in base64",
    "transip": ", as base64:: followed by the key in base64",
    "oci": ", as auth_key_content",
}


def rfc2136(
    server: Do53Nameserver, options: dict[str, str], zone: str, name: str, value: str
) -> Change:
    if not zone:
        raise AcmeFailed(f"{options['nameserver']} does not answer, or has no zone for it")
    key = None
    if options.get("tsigKeyName"):
        digest = (options.get("tsigAlgorithm") or "HMACMD5").lower().removeprefix("hmac")
        algorithm = dns.tsig.HMAC_MD5 if digest == "md5" else f"hmac-{digest}"
        key = dns.tsig.Key(options["tsigKeyName"], options["tsigSecret"], algorithm)

    def send(adding: bool) -> None:
        update = dns.update.UpdateMessage(zone, keyring=key)
        if adding:
            update.add(f"{name}.", _TTL_S, "TXT", value)
        else:
            update.delete(f"{name}.", "TXT", value)
        ask = dns.query.tcp if options.get("protocol", "").upper() == "TCP" else dns.query.udp
        if code := ask(update, server.address, _TIMEOUT_S, server.port).rcode():
            raise AcmeFailed(f"the name server says {dns.rcode.to_text(code)}")

    return partial(send, True), partial(send, False)


def cloudflare(options: dict[str, str], name: str, value: str) -> Change:
    """Unlike lexicon's, this finds the record again if Cloudflare has put it in quotes."""
    _check_options(options, ("auth_token", "auth_username", "zone_id"))
    if not options.get("auth_token"):
        raise AcmeFailed("the token is empty or missing")
    headers = {"Authorization": f"Bearer {options['auth_token']}"}
    if options.get("auth_username"):
        headers = {"X-Auth-Email": options["auth_username"], "X-Auth-Key": options["auth_token"]}

    def call(method: str, path: str, **more: Any) -> Any:
        url = CLOUDFLARE + path
        response = requests.request(method, url, headers=headers, timeout=_TIMEOUT_S, **more)
        response.raise_for_status()
        return response.json()["result"]

    parents = (name.split(".", count)[-1] for count in range(name.count(".")))
    zones = (z["id"] for each in parents for z in call("GET", "/zones", params={"name": each}))
    if not (zone := options.get("zone_id") or next(zones, "")):
        hint = "give the token the permissions Zone:Zone:Read and Zone:DNS:Edit for the zone"
        raise AcmeFailed("Cloudflare lists no zone for it", hint)
    path, record = f"/zones/{zone}/dns_records", {"type": "TXT", "name": name}

    def ours() -> list[str]:
        found = call("GET", path, params=record)
        return [each["id"] for each in found if each["content"].strip('"') == value]

    new = record | {"content": f'"{value}"', "ttl": _TTL_S}
    return (
        lambda: ours() or call("POST", path, json=new),
        lambda: [call("DELETE", f"{path}/{each}") for each in ours()],
    )


def lexicon(kind: str, options: dict[str, str], zone: str, name: str, value: str) -> Change:
    """Uses the provider directly: lexicon's client would download the list of public suffixes."""
    import tldextract
    from lexicon.config import ConfigResolver

    # GoDaddy's and Namecheap's providers call this extractor. It now uses the packaged list.
    offline = tldextract.TLDExtract(cache_dir=None, suffix_list_urls=())
    tldextract.tldextract.TLD_EXTRACTOR = offline
    options = {key.replace("-", "_"): text for key, text in options.items()}
    ttl, chosen = int(options.pop("ttl", 3600)), options.pop("zone", "").rstrip(".")
    provider_class, settings = _load(kind, options)
    # Inside a LAN, a resolver may name a zone that the provider does not have.
    parts = offline(name, include_psl_private_domains=True)
    registered = f"{parts.domain}.{parts.suffix}" if parts.suffix else zone or name
    zones = [zone, registered] if zone.endswith(f".{registered}") else [registered]
    for domain in (zones := [chosen] if chosen else zones):
        config = {"provider_name": kind, "domain": domain, "ttl": ttl, kind: settings}
        provider = provider_class(ConfigResolver().with_dict(config))
        try:
            provider.authenticate()
            break
        except Exception:  # Each provider has its own error for a zone that it does not have.
            if domain == zones[-1]:
                raise

    def change(method: Callable[..., object]) -> None:
        if method(rtype="TXT", name=f"{name}.", content=value) is False:
            raise AcmeFailed("the provider refused the change")

    def remove() -> None:
        # Otherwise Duck DNS's provider asks the host's resolver, which may not know the record yet.
        change(partial(provider.delete_record, identifier="TXT" if kind == "duckdns" else None))
        provider.cleanup()

    return partial(change, provider.create_record), remove


def _load(kind: str, options: dict[str, str]) -> tuple[Any, dict[str, Any]]:
    """Returns a provider's class, and its options with their defaults."""
    from lexicon._private import discovery

    known = [name for name in discovery.find_providers() if name not in _NO_PROVIDERS]
    if kind not in known:
        raise AcmeFailed("there is no such provider", f"choose one of {', '.join(known)}")
    if discovery.find_missing_extras(kind):
        hint = f"add dns-lexicon[{kind}] on every host; see `edgek help certificates`"
        raise AcmeFailed("its library is not installed", hint)
    provider_class = discovery.load_provider_module(kind).Provider
    provider_class.configure_parser(parser := argparse.ArgumentParser())
    settings = vars(parser.parse_args([]))
    _check_options(options, settings)
    for key, text in options.items():
        settings[key] = text.lower() == "true" if isinstance(settings[key], bool) else text
    if (
        options.keys() & {"auth_config_file", "auth_key_file"}
        or options.get("auth_type") == "instance_principal"
        or options.get("auth_service_account_info", "").startswith("file::")
        or (kind == "route53" and not options.keys() & {"auth_access_key", "auth_username"})
        or (kind == "transip" and not options.get("auth_api_key", "").startswith("base64::"))
    ):
        hint = "put them in a Secret" + _KEY_FORMS.get(kind, "")
        raise AcmeFailed("credentials cannot come from the host", hint)
    return provider_class, settings


def _check_options(options: dict[str, str], known: Collection[str]) -> None:
    if unknown := sorted(options.keys() - set(known)):
        raise AcmeFailed(f"unknown option {', '.join(unknown)}", f"it has {', '.join(known)}")

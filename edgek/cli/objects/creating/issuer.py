"""`edgek issuer`: makes a ClusterIssuer with all that it needs, and prints a local CA's root."""

from __future__ import annotations

import base64
import re
from typing import Any

import click

from edgek.api.document import Doc
from edgek.api.kinds.issuer import CLUSTER_NAMESPACE, DEFAULT
from edgek.cli import options
from edgek.cli.objects.creating.making import new_object
from edgek.cli.objects.data.key_values import content, gather
from edgek.cli.output import formats as output
from edgek.client import kinds, watching
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.apply_request import PATH

SERVERS = {
    "letsencrypt": "https://acme-v02.api.letsencrypt.org/directory",
    "letsencrypt-staging": "https://acme-staging-v02.api.letsencrypt.org/directory",
}
MADE_FOR = "edgek.dev/made-for-issuer"  # an annotation on the objects that `create` may replace
ROOT_WAIT_S = 30.0


@click.group(epilog=options.examples("edgek issuer create home --local --default"))
def issuer() -> None:
    """Create a certificate issuer, or print a local CA's root."""


@issuer.command(
    epilog=options.examples("""
edgek issuer create public --acme letsencrypt --email me@example.org --default
edgek issuer create public --acme letsencrypt --dns cloudflare --token-file token.txt
edgek issuer create home --local --default
""")
)
@click.argument("name")
@click.option("--local", is_flag=True, help="Make a CA of your own, which needs no internet.")
@click.option("--acme", metavar="CA", help="letsencrypt, letsencrypt-staging or a directory's URL.")
@click.option("--email", metavar="ADDRESS", help="The ACME account's contact address.")
@click.option("--ca-bundle", metavar="FILE", help="The PEM roots to trust for the directory's URL.")
@click.option(
    "--dns", metavar="PROVIDER", help="Use DNS-01: cloudflare, rfc2136 or one of dns-lexicon."
)
@click.option(
    "--dns-option",
    metavar="KEY=VALUE",
    multiple=True,
    help="An option of the provider that is no secret.",
)
@click.option(
    "--token-file",
    metavar="[KEY=]FILE",
    multiple=True,
    help="The provider's secret. KEY is dns-lexicon's name for it.",
)
@click.option("--default", is_flag=True, help="Use it for the routes that name no issuer.")
@click.option("--dry-run", is_flag=True, help="Print the manifests, and create nothing.")
def create(name: str, local: bool, default: bool, dry_run: bool, **acme: Any) -> None:
    """Create a ClusterIssuer for an ACME CA or a local one.

    With --acme, you agree to that CA's terms. Run the command again to change the issuer.
    """
    if local == bool(acme["acme"]) or (local and any(acme.values())):
        raise Failure("give either --local, or --acme CA with its options")
    spec, docs = _local(name) if local else _acme(name, **acme)
    for doc in docs:
        doc["metadata"]["namespace"] = CLUSTER_NAMESPACE
    docs.append(new_object("ClusterIssuer", name, spec=spec))
    for doc in docs:
        doc["metadata"]["annotations"] = {MADE_FOR: name}
    if default:
        docs[-1]["metadata"]["annotations"][DEFAULT] = "true"
    docs.insert(0, new_object("Namespace", CLUSTER_NAMESPACE))
    if dry_run:
        output.write(output.printer("yaml")(docs, False))
    else:
        _apply(Client(), name, docs)


def _local(name: str) -> tuple[Doc, list[Doc]]:
    root = f"{name}-root"
    certificate = {
        "isCA": True,
        "commonName": f"edgek local CA {name}"[:64],
        "duration": f"{20 * 365 * 24}h",
        "privateKey": {"algorithm": "ECDSA", "rotationPolicy": "Never"},  # Devices trust this key.
        "secretName": root,
        "issuerRef": {"name": root},
    }
    signer = new_object("Issuer", root, spec={"selfSigned": {}})
    return {"ca": {"secretName": root}}, [signer, new_object("Certificate", root, spec=certificate)]


def _acme(
    name: str,
    acme: str,
    email: str | None,
    ca_bundle: str | None,
    dns: str | None,
    dns_option: tuple[str, ...],
    token_file: tuple[str, ...],
) -> tuple[Doc, list[Doc]]:
    if not dns and (dns_option or token_file):
        raise Failure("--dns-option and --token-file need --dns PROVIDER")
    secret = f"{name}-dns"
    files = gather((), [word if "=" in word else f"auth_token={word}" for word in token_file], ())
    data = {key: base64.b64encode(value.strip()).decode() for key, value in files.items()}
    if not all(data.values()):
        raise Failure("a token file is empty")
    given = {k: v.decode(errors="replace") for k, v in gather(dns_option, (), ()).items()}
    solver = (
        {"dns01": _provider(dns, given, secret, [*data])} if dns else {"http01": {"ingress": {}}}
    )
    spec = {
        "server": SERVERS.get(acme, acme),
        "email": email,
        "caBundle": ca_bundle and base64.b64encode(content(ca_bundle)).decode(),
        "privateKeySecretRef": {"name": f"{name}-account"},
        "solvers": [solver],
    }
    docs = [new_object("Secret", secret, data=data)] if data else []
    return {"acme": {key: value for key, value in spec.items() if value}}, docs


def _provider(dns: str, given: dict[str, str], secret: str, keys: list[str]) -> Doc:
    field = {"cloudflare": "apiTokenSecretRef", "rfc2136": "tsigSecretSecretRef"}.get(dns)
    if not keys or (field and len(keys) > 1):
        raise Failure(f"--dns {dns} needs one secret", "give it with --token-file FILE")
    if field is None:
        return {"lexicon": {"provider": dns, "options": given, "secretRef": {"name": secret}}}
    return {dns: {**given, field: {"name": secret, "key": keys[0]}}}


def _apply(client: Client, name: str, docs: list[Doc]) -> None:
    """Write all objects or none, and replace only what this command made for the same issuer."""
    notes = docs[-1]["metadata"]["annotations"]
    for other in client.get(kinds.find("ClusterIssuer").path(""))["items"]:
        if other["metadata"].get("annotations", {}).get(DEFAULT) != "true":
            continue
        if (theirs := other["metadata"]["name"]) == name:
            notes[DEFAULT] = "true"
        elif DEFAULT in notes:
            hint = (  # In this order, there is a default at all times.
                f"leave out --default, and then run: edgek annotate clusterissuer/{name} "
                f"{DEFAULT}=true && edgek annotate clusterissuer/{theirs} {DEFAULT}-"
            )
            raise Failure(f"ClusterIssuer {theirs} is already the default", hint)
    for doc in docs[1:]:
        meta = doc["metadata"]
        path = kinds.find(doc["kind"]).path(meta.get("namespace", ""), meta["name"])
        old = client.get(path)["metadata"] if client.exists(path) else meta
        if old.get("annotations", {}).get(MADE_FOR) != name:
            message = f"{doc['kind']} {meta['name']} exists, and this command did not make it"
            raise Failure(message, "choose another name for the issuer")
    if client.exists(kinds.find("Namespace").path("", CLUSTER_NAMESPACE)):
        docs = docs[1:]
    for done in client.post(PATH, {"items": docs})["items"]:
        output.write(f"{kinds.find(done['kind']).resource}/{done['name']} {done['outcome']}\n")


@issuer.command(epilog=options.examples("edgek issuer root home > home.crt"))
@click.argument("name")
def root(name: str) -> None:
    """Print the root certificate of a local CA, for phones and browsers."""
    client = Client()
    spec = client.get(kinds.find("ClusterIssuer").path("", name))["spec"]
    if "ca" not in spec:
        raise Failure(f"ClusterIssuer {name} is not a local CA", "edgek issuer create NAME --local")
    found: list[bytes] = []

    def is_issued(secret: Doc | None) -> bool:
        data = (secret or {}).get("data") or {}
        pem = base64.b64decode(data.get("ca.crt") or data.get("tls.crt") or "")
        # Only certificates are printed, even if somebody has stored a key beside them.
        found[:] = re.findall(
            rb"-----BEGIN CERTIFICATE-----[\w+/=\s]+-----END CERTIFICATE-----", pem
        )
        return bool(found)

    secret, deadline = spec["ca"]["secretName"], watching.Deadline(ROOT_WAIT_S)
    if not watching.until(
        client, kinds.find("Secret"), CLUSTER_NAMESPACE, secret, is_issued, deadline
    ):
        raise Failure(f"Secret {secret} has no certificate", f"see: edgek why clusterissuer/{name}")
    output.write(found[-1].decode() + "\n")

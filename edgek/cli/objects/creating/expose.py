"""`edgek expose`: creates a Service for existing pods, and an Ingress for a host name."""

from __future__ import annotations

from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.objects.creating.making import creation_options, make, new_object
from edgek.client import kinds, pods, targets
from edgek.client.failure import Failure
from edgek.client.http import Client

_NGINX = "nginx.ingress.kubernetes.io/"


@click.command(
    epilog=options.examples("""
edgek expose deploy/web --port 80 --target-port 8080
edgek expose deploy web --type NodePort         use the ports that its containers declare
edgek expose pod/db --port 5432 --name database
edgek expose deploy/web --host notes.example.org --tls --login family
edgek expose svc/web --host notes.example.org   create only the Ingress
""")
)
@options.objects_argument("KIND NAME | KIND/NAME", required=True)
@click.option("--port", type=click.IntRange(1, 65535), metavar="N", help="The Service's port.")
@click.option(
    "--target-port",
    metavar="N|NAME",
    default="",
    help="The pods' port.  [default: the same as --port]",
)
@click.option("--name", metavar="NAME", default="", help="[default: the object's name]")
@click.option("--type", "kind", metavar="TYPE", default="ClusterIP", show_default=True)
@click.option("--protocol", metavar="TCP|UDP", default="", help="[default: TCP]")
@click.option("--host", metavar="NAME", default="", help="Create an Ingress for this host name.")
@click.option("--tls", is_flag=True, help="Serve it by HTTPS, and redirect HTTP.")
@click.option("--issuer", metavar="NAME", help="A ClusterIssuer, if not the default. Sets --tls.")
@click.option("--login", metavar="SECRET", help="Ask for a password: see `create secret login`.")
@creation_options
def expose(
    args: tuple[str, ...],
    port: int | None,
    target_port: str,
    name: str,
    kind: str,
    protocol: str,
    host: str,
    tls: bool,
    issuer: str | None,
    login: str | None,
    **how: Any,
) -> None:
    """Create a Service for a pod, or for the pods of a workload or another Service.

    With --host, also create an Ingress for the Service's first TCP port.
    """
    if "" in (issuer, login):  # An unset variable must not publish the site without its login.
        raise Failure("--issuer and --login need a name")
    if (tls or issuer or login) and not host:
        raise Failure("--tls, --issuer and --login need a host name", "give --host NAME")
    target = targets.one(args)
    doc = Client().get(target.kind.path(how["namespace"], target.name))
    name = name or target.name
    if name == target.name == doc["metadata"].get("labels", {}).get("edgek.dev/compose-service"):
        own = kinds.find("Service").path(how["namespace"], name)  # Compose has made it.
        doc = Client().get(own) if Client().exists(own) else doc
        if doc["kind"] == "Service" and not ports_of(doc):
            keys = {"host": host or "NAME", "port": target_port or port or "N"}
            keys |= {key: value for key, value in (("issuer", issuer), ("login", login)) if value}
            mark = ", ".join(f"{key}: {value}" for key, value in keys.items())
            hint = f"give it `x-edgek: {{{mark}}}` in the Compose file, and apply that"
            raise Failure(f"service/{name} belongs to a Compose service, and has no port", hint)
    if host and doc["kind"] == "Service" and name == target.name:
        if target_port or protocol or kind != "ClusterIP":
            raise Failure(f"{target} exists, and is not changed", "give --name for a new Service")
        service, made = doc, []
    else:
        service = _service(doc, str(target), name, port, target_port, kind, protocol)
        made = [service]
    if host:
        made.append(_ingress(service, port, host, tls or bool(issuer), issuer, login))
        if not how["dry_run"]:  # A refused Ingress must not leave its Service behind.
            path = kinds.find("Ingress").path(how["namespace"])
            Client().post(f"{path}?dryRun=All", made[-1])
    make(made, done="exposed", **how)
    if login and not (tls or issuer):
        click.echo("Warning: without --tls, passwords cross the network in the clear", err=True)
    if login and (reach := service["spec"].get("type")) in ("NodePort", "LoadBalancer"):
        click.echo(f"Warning: a {reach} Service can also be reached without the login", err=True)


def _service(
    doc: Doc,
    about: str,
    name: str,
    port: int | None,
    target_port: str,
    kind: str,
    protocol: str,
) -> Doc:
    ports = ports_of(doc) if port is None else [{"port": port}]
    if not ports:
        raise Failure(f"{about} declares no port", "give one with --port N")
    if target_port:
        wanted = int(target_port) if target_port.isdigit() else target_port
        ports = [{**p, "targetPort": wanted} for p in ports]
    if protocol:
        ports = [{**p, "protocol": protocol} for p in ports]
    if len(ports) > 1:
        ports = [{"name": f"port-{n}", **p} for n, p in enumerate(ports, 1)]
    spec = {"type": kind, "selector": selector_of(doc, about), "ports": ports}
    made = new_object("Service", name, spec=spec)
    if labels := doc["metadata"].get("labels"):
        made["metadata"]["labels"] = labels
    return made


def _ingress(
    service: Doc, port: int | None, host: str, tls: bool, issuer: str | None, login: str | None
) -> Doc:
    name = service["metadata"]["name"]
    ports = [p["port"] for p in ports_of(service) if p.get("protocol", "TCP") == "TCP"]
    if not ports or port not in (None, *ports):
        raise Failure(f"service/{name} has no such TCP port", "give one of its ports with --port N")
    backend = {"service": {"name": name, "port": {"number": port or ports[0]}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    made = new_object("Ingress", name, spec={"rules": [{"host": host, "http": {"paths": paths}}]})
    asked = {"cert-manager.io/cluster-issuer": issuer} if issuer else {}
    if tls:
        made["spec"]["tls"] = [{"hosts": [host], "secretName": f"{name}-tls"}]
        asked[f"{_NGINX}ssl-redirect"] = "true"
    if login:
        asked |= {f"{_NGINX}auth-type": "basic", f"{_NGINX}auth-secret": login}
    if asked:
        made["metadata"]["annotations"] = asked
    return made


def selector_of(doc: Doc, about: str) -> dict[str, str]:
    """The labels by which its pods are found. Raises Failure."""
    selector = pods.selector_of(doc)
    if selector.get("matchExpressions"):
        raise Failure(f"{about} selects pods with matchExpressions, which a Service cannot use")
    found = doc["metadata"].get("labels") if doc["kind"] == "Pod" else selector.get("matchLabels")
    if not found:
        raise Failure(f"{about} has no labels by which a Service could find its pods")
    return dict(found)


def ports_of(doc: Doc) -> list[Doc]:
    """The ports that the object's containers, or the Service, declare."""
    spec = doc.get("spec") or {}
    if doc["kind"] == "Service":
        return [
            {k: p[k] for k in ("port", "protocol", "targetPort") if k in p}
            for p in spec.get("ports") or ()
        ]
    pod = pods.pod_spec(doc)[1]
    named = (p for c in pod.get("containers") or () for p in c.get("ports") or ())
    return [{"port": p["containerPort"], "protocol": p.get("protocol", "TCP")} for p in named]

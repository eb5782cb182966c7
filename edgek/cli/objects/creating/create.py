"""`edgek create`: creates objects from options or manifests. It never changes an existing one."""

from __future__ import annotations

import base64
import re
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options, reading
from edgek.cli.objects.creating.job import cronjob, job
from edgek.cli.objects.creating.making import creation_options, make, new_object
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader

# Where the values of a ConfigMap or Secret come from.
_data = options.stacked(
    click.option(
        "--from-literal",
        "literals",
        metavar="KEY=VALUE",
        multiple=True,
        help="Add a key with this value.",
    ),
    click.option(
        "--from-file",
        "files",
        metavar="[KEY=]FILE|DIR",
        multiple=True,
        help="Add a file's content under its name, or under KEY.",
    ),
    click.option(
        "--from-env-file",
        "env_files",
        metavar="FILE",
        multiple=True,
        help="Add a key for each KEY=VALUE line of the file.",
    ),
)


@click.group(
    invoke_without_command=True,
    epilog=options.examples("""
edgek create namespace shop
edgek create configmap settings --from-file settings.ini --from-literal level=info
edgek create secret generic login --from-file password.txt
edgek create deployment web --image localhost/web:1 --replicas 2
edgek create deployment web --image localhost/web:1 --dry-run -o yaml > web.yaml
edgek create job hello --image busybox:1 -- echo hello
edgek create -f web.yaml                  fails if an object already exists
"""),
)
@reading.files_option
@creation_options
@click.pass_context
def create(ctx: click.Context, /, reader: Reader, **how: Any) -> None:
    """Create objects from options or manifests."""
    if ctx.invoked_subcommand is not None:
        given = (ctx.get_parameter_source(name) for name in ("files", *how))
        if click.core.ParameterSource.COMMANDLINE in given:
            raise Failure(
                "put the options after the kind", f"edgek create {ctx.invoked_subcommand} …"
            )
        return
    if not reader.files:
        raise Failure("specify what to create", "give a kind (see edgek create --help) or -f FILE")
    from edgek.procedures.inputs.declared import DeclaredInputs
    from edgek.procedures.manifests import files

    loaded = files.load(reader, how["namespace"], named=False)
    if not how["dry_run"]:
        make(DeclaredInputs(reader, loaded).in_order(Client()), **how)
    elif how["form"]:  # It prints manifests, which keep the paths of their inputs.
        make([it.doc for it in loaded], **how)
    else:
        make([it.doc for it in DeclaredInputs(reader, loaded).loaded], **how)


@create.command(epilog=options.examples("edgek create ns shop"))
@click.argument("name")
@creation_options
def namespace(name: str, **how: Any) -> None:
    """Create a Namespace."""
    make([new_object("Namespace", name)], **how)


@create.command(epilog=options.examples("edgek create storageclass longhorn"))
@click.argument("name")
@creation_options
def storageclass(name: str, **how: Any) -> None:
    """Create a StorageClass that works like `local`."""
    spec = {"allowVolumeExpansion": True, "volumeBindingMode": "WaitForFirstConsumer"}
    make([new_object("StorageClass", name, provisioner="edgek.dev/local", **spec)], **how)


@create.command(epilog=options.examples("edgek create ingressclass traefik"))
@click.argument("name")
@creation_options
def ingressclass(name: str, **how: Any) -> None:
    """Create an IngressClass that edgek serves."""
    make([new_object("IngressClass", name, spec={"controller": "edgek.dev/ingress"})], **how)


@create.command(epilog=options.examples("edgek create gatewayclass cilium"))
@click.argument("name")
@click.option("--for", "other", metavar="CONTROLLER", help="Serve it in place of this controller.")
@creation_options
def gatewayclass(name: str, other: str | None, **how: Any) -> None:
    """Create a GatewayClass that edgek serves."""
    doc = new_object("GatewayClass", name, spec={"controllerName": other or "edgek.dev/gateway"})
    if other:
        doc["metadata"]["annotations"] = {"edgek.dev/serve": "true"}
    make([doc], **how)


@create.command(epilog=options.examples("edgek create ipaddresspool lan 192.0.2.200-192.0.2.209"))
@click.argument("name")
@click.argument("addresses", metavar="ADDRESS|FIRST-LAST|CIDR...", nargs=-1, required=True)
@creation_options
def ipaddresspool(name: str, addresses: tuple[str, ...], **how: Any) -> None:
    """Create a pool of LAN addresses for LoadBalancers."""
    make([new_object("IPAddressPool", name, spec={"addresses": addresses})], **how)


@create.command(epilog=options.examples("edgek create cm settings --from-file settings.ini"))
@click.argument("name")
@_data
@creation_options
def configmap(name: str, **opts: Any) -> None:
    """Create a ConfigMap from files and values."""
    found, how = _gathered(opts)
    text, binary = {}, {}
    for key, value in found.items():
        try:
            text[key] = value.decode()
        except UnicodeDecodeError:
            binary[key] = base64.b64encode(value).decode()
    parts = {k: v for k, v in (("data", text), ("binaryData", binary)) if v}
    make([new_object("ConfigMap", name, **parts)], **how)


@create.group(epilog=options.examples("edgek create secret generic login --from-file password.txt"))
def secret() -> None:
    """Create a Secret from values, a certificate or a login."""


@secret.command(epilog=options.examples("edgek create secret generic login --from-file key.txt"))
@click.argument("name")
@click.option("--type", "kind", default="Opaque", metavar="TYPE", show_default=True)
@_data
@creation_options
def generic(name: str, kind: str, **opts: Any) -> None:
    """Create a Secret from files and values.

    Other users of this host can see values that you put on the command line.
    """
    found, how = _gathered(opts)
    make([_secret(name, kind, found)], **how)


@secret.command(epilog=options.examples("edgek create secret tls site --cert a.crt --key a.key"))
@click.argument("name")
@click.option("--cert", required=True, metavar="FILE", help="The certificate, in PEM.")
@click.option("--key", required=True, metavar="FILE", help="Its private key, in PEM.")
@creation_options
def tls(name: str, cert: str, key: str, **how: Any) -> None:
    """Create a Secret from a TLS certificate and its key."""
    from edgek.cli.objects.data.key_values import content

    data = {"tls.crt": content(cert), "tls.key": content(key)}
    make([_secret(name, "kubernetes.io/tls", data)], **how)


@secret.command(
    "login",
    epilog=options.examples("""
edgek create secret login family --user ada --user ben
edgek create secret login family --user ada --password-stdin < password.txt
edgek create secret login family --from-file users.htpasswd
"""),
)
@click.argument("name")
@click.option("--user", "users", multiple=True, metavar="USER", help="Can be repeated.")
@click.option("--password-stdin", "piped", is_flag=True, help="Read a line for each user.")
@click.option("--from-file", "file", metavar="FILE", help="Add the users of an htpasswd file.")
@creation_options
def login_secret(
    name: str, users: tuple[str, ...], piped: bool, file: str | None, **how: Any
) -> None:
    """Create a Secret with the hashed passwords of a site's users.

    Name it in `edgek expose --login`. On a terminal, the command asks for the passwords.
    """
    from edgek.cli.objects.data import passwords

    make([_secret(name, "Opaque", {"auth": passwords.build(users, piped, file)})], **how)


@secret.command(
    "docker-registry",
    epilog=options.examples("""
edgek create secret docker-registry ghcr --docker-server ghcr.io --docker-username me
edgek create secret docker-registry hub --docker-username me --docker-password-stdin < token.txt
edgek create secret docker-registry logins --from-file ~/.docker/config.json
"""),
)
@click.argument("name")
@click.option("--docker-server", "server", metavar="HOST", help="Default: Docker Hub.")
@click.option("--docker-username", "username", metavar="USER")
@click.option(
    "--docker-password-stdin", "piped", is_flag=True, help="Read the password from stdin."
)
@click.option("--docker-password", "password", metavar="TEXT", help="Other users can see this.")
@click.option("--docker-email", "email", metavar="ADDRESS")
@click.option("--from-file", "file", metavar="FILE", help="A file written by `docker login`.")
@creation_options
def docker_registry(name: str, file: str | None, piped: bool, **opts: Any) -> None:
    """Create a Secret from a registry login.

    Name it in a pod's imagePullSecrets. On a terminal, the command asks for the password.
    """
    from edgek.cli.objects.data import registry_login

    login = {key: opts.pop(key) for key in ("server", "username", "password", "email")}
    if file is not None and (piped or any(login.values())):
        raise Failure("give either --from-file or the --docker options, not both")
    data = (
        registry_login.from_file(file)
        if file is not None
        else registry_login.from_options(piped, **login)
    )
    make([_secret(name, "kubernetes.io/dockerconfigjson", {registry_login.KEY: data})], **opts)


@create.command(
    epilog=options.examples("""
edgek create deployment web --image localhost/web:1 --replicas 2 --port 8080
edgek create deploy busy --image busybox:1 -- sleep 1000
""")
)
@click.argument("name")
@click.argument("argv", metavar="[-- PROGRAM [ARGUMENT...]]", nargs=-1, type=click.UNPROCESSED)
@click.option("--image", "images", required=True, multiple=True, metavar="IMAGE")
@click.option("--replicas", type=click.IntRange(min=0), default=1, metavar="N", show_default=True)
@click.option("--port", type=click.IntRange(1, 65535), metavar="N", help="The container's port.")
@creation_options
def deployment(
    name: str,
    argv: tuple[str, ...],
    images: tuple[str, ...],
    replicas: int,
    port: int | None,
    **how: Any,
) -> None:
    """Create a Deployment from one or more images."""
    if argv and len(images) > 1:
        raise Failure("a program can be given only with a single --image")
    containers = [{"name": container_name(image), "image": image} for image in images]
    if argv:
        containers[0]["command"] = list(argv)  # type: ignore[assignment]
    if port is not None:
        containers[0]["ports"] = [{"containerPort": port}]  # type: ignore[assignment]
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}},
    }
    made = new_object("Deployment", name, spec=spec)
    made["metadata"]["labels"] = {"app": name}
    make([made], **how)


create.add_command(job)
create.add_command(cronjob)
create.add_command(cronjob, "cj")
create.add_command(namespace, "ns")
create.add_command(configmap, "cm")
create.add_command(deployment, "deploy")


def container_name(image: str) -> str:
    """ "registry:5000/shop/Web_1:2" -> "web-1"."""
    last = image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    return re.sub(r"[^a-z0-9]+", "-", last.lower()).strip("-")[:63] or "main"


def _gathered(opts: dict[str, Any]) -> tuple[dict[str, bytes], dict[str, Any]]:
    """The values, and the options that are left."""
    from edgek.cli.objects.data.key_values import gather

    found = gather(opts.pop("literals"), opts.pop("files"), opts.pop("env_files"))
    return found, opts


def _secret(name: str, kind: str, values: dict[str, bytes]) -> Doc:
    data = {key: base64.b64encode(value).decode() for key, value in values.items()}
    return new_object("Secret", name, type=kind, **({"data": data} if data else {}))

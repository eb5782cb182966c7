"""`edgek user`: creates, lists and revokes the users of the API's TLS port, and their logins."""

from __future__ import annotations

import base64
import math
import os
import stat
import sys
from contextlib import suppress
from typing import Any
from urllib.parse import quote

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.http import Client
from edgek.client.routes import cluster

LOGIN = "login/"


@click.group(
    epilog=options.examples("""
edgek user create alice --role admin > alice.kubeconfig
edgek user create ci --role edit --namespace shop --ttl 30d > ci.kubeconfig
edgek user list
edgek user revoke alice
edgek user revoke login/node1-3fa9c2d17b
""")
)
def user() -> None:
    """Create, list or revoke users, who reach the cluster from other machines.

    A user's kubeconfig works with kubectl, Helm and edgek, against every node. The TLS port (6443)
    opens with the first user. See edgek help remote-access.
    """


@user.command()
@click.argument("name")
@click.option(
    "--role",
    required=True,
    type=click.Choice(["admin", "edit", "view"]),
    help="view reads most objects, edit also changes them, and admin also grants roles.",
)
@click.option(
    "-n",
    "--namespace",
    metavar="NAME",
    help="Give the role only in this namespace, which is created if it is missing.  "
    "[default: the whole cluster]",
)
@click.option(
    "--group",
    "groups",
    metavar="NAME",
    multiple=True,
    help="A group that role bindings may refer to. May be repeated.",
)
@click.option(
    "--ttl",
    "ttl_s",
    default="365d",
    show_default=True,
    metavar="TIME",
    callback=options.duration,
    help="How long the user is valid: 8h, 30d; 0 means that it never expires.",
)
@click.option(
    "--keep-bindings",
    is_flag=True,
    help="Also give it the roles of existing bindings that have its name.",
)
def create(name: str, role: str, namespace: str | None, **how: Any) -> None:
    """Create a user and print its kubeconfig. The key in it cannot be shown again."""
    from edgek.cluster.security.api_certificates import make_key

    if namespace == "":  # An unset shell variable must not give a role in the whole cluster.
        raise click.BadParameter("the name is empty", param_hint="--namespace")
    key, public_key = make_key()
    request = {
        "name": name,
        "publicKey": public_key.decode(),
        "role": role,
        "namespace": namespace or "",
        "groups": how["groups"],
        "ttlSeconds": math.ceil(min(how["ttl_s"], 2**53)),
        "keepBindings": how["keep_bindings"],
    }
    issued = cluster.post(Client(), "credentials", request)
    with suppress(OSError):  # The shell has created the file, and others may be able to read it.
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), 0o600)
    output.write(output.yaml_text(kubeconfig(name, namespace, key, issued)))
    if issued.get("createdNamespace"):
        sys.stderr.write(f"namespace {namespace} created\n")
    until = f"expires at {issued['expires']}" if issued["expires"] else "never expires"
    sys.stderr.write(f"user {name} created; it {until}\n")


def kubeconfig(
    name: str, namespace: str | None, key: bytes, issued: dict[str, Any]
) -> dict[str, Any]:
    """One context for each node. Clusters and users carry the cluster's id, so that the
    kubeconfigs of several clusters can be merged."""
    prefix = f"edgek-{issued['cluster'][:8]}"
    clusters, contexts = [], []
    for node in issued["nodes"]:
        host = f"[{node['address']}]" if ":" in node["address"] else node["address"]
        server = {
            "server": f"https://{host}:{issued['port']}",
            "tls-server-name": issued["serverName"],
            "certificate-authority-data": _encoded(issued["certificateAuthority"].encode()),
        }
        context = {"cluster": f"{prefix}-{node['name']}", "user": f"{prefix}-{name}"}
        if namespace:
            context["namespace"] = namespace
        clusters.append({"name": context["cluster"], "cluster": server})
        contexts.append({"name": f"{name}@{node['name']}", "context": context})
    credential = {
        "client-certificate-data": _encoded(issued["certificate"].encode()),
        "client-key-data": _encoded(key),
    }
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": contexts[0]["name"],
        "contexts": contexts,
        "clusters": clusters,
        "users": [{"name": f"{prefix}-{name}", "user": credential}],
    }


def _encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()


@user.command("list")
@reports.form_option
def list_(form: str) -> None:
    """List the users with their roles, and the dashboard's lasting logins."""
    response = cluster.get(Client(), "credentials")
    if form != "text":
        reports.show(response, form)
        return
    rows = [("NAME", "ROLES", "GROUPS", "EXPIRES")]
    for row in response["users"]:
        roles = (" in ".join(filter(None, (r["role"], r["namespace"]))) for r in row["roles"])
        expires = row["expires"] or "never"
        if row["expired"]:
            expires += " (expired)"
        rows.append((row["name"], ", ".join(roles) or "-", ",".join(row["groups"]) or "-", expires))
    output.write(output.table(rows) if len(rows) > 1 else "There are no users.\n")
    if logins := response["logins"]:
        table = [("LOGIN", "USER", "FROM", "SINCE", "EXPIRES")]
        table += [
            (LOGIN + row["name"], row["user"], row["address"], row["created"], row["expires"])
            for row in logins
        ]
        output.write(f"\n{output.table(table)}")
    for node in response["silentNodes"]:
        sys.stderr.write(f"Warning: {node} does not answer, so its logins are not listed.\n")


@user.command()
@click.argument("name")
def revoke(name: str) -> None:
    """Revoke a user on every node, or one lasting login of the dashboard.

    A user loses its logins, and is removed from all role bindings. Name a login as edgek user list
    does, with login/ in front. You can list and revoke it from any host that reaches its own host.
    """
    quoted = quote(name.removeprefix(LOGIN), safe="", errors="replace")
    if name.startswith(LOGIN):
        if not quoted:  # The path would then name a user.
            raise click.BadParameter("the login's name is empty", param_hint="NAME")
        login = Client().request("DELETE", f"{cluster.BASE}/credentials/logins/{quoted}").json()
        output.write(f"{name} of {login['user']} revoked\n")
        return
    bindings = Client().request("DELETE", f"{cluster.BASE}/credentials/{quoted}").json()["bindings"]
    removed = f" and removed from {', '.join(bindings)}" if bindings else ""
    output.write(f"user {name} revoked{removed}\n")

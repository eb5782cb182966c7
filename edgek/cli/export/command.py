"""`edgek export`: reads the objects with the caller's rights, and prints manifests and notes."""

from __future__ import annotations

import click

from edgek.api.document import Doc
from edgek.cli import complete, options
from edgek.cli.export import convert
from edgek.cli.host.image import PATH as IMAGES
from edgek.cli.output import formats as output
from edgek.client import destination, kinds
from edgek.client.failure import Failure, printable, tolerating
from edgek.client.http import Client


@click.command(
    epilog=options.examples("""
(umask 077; edgek export --for kubernetes > site.yaml)
edgek export --for kubernetes -n shop --no-secrets > shop.yaml
""")
)
@click.option(
    "--for",
    "target",
    type=click.Choice(["kubernetes"]),
    required=True,
    help="The system that will read the manifests.",
)
@click.option(
    "-n",
    "--namespace",
    metavar="NAME",
    default="",
    shell_complete=complete.namespaces,
    help="Only this namespace and the cluster-wide objects that it uses.  "
    "[default: the context's, or all]",
)
@options.all_namespaces_option
@click.option("--no-secrets", is_flag=True, help="Leave Secrets out.")
def export(target: str, namespace: str, everywhere: bool, no_secrets: bool) -> None:
    """Write what people applied as manifests for Kubernetes.

    The output includes the values of Secrets. What needs your attention is listed on standard
    error and at the top of the output. The exit code is 1 if you may not read some of the objects.
    """
    implied = "" if namespace or everywhere else destination.namespace("")
    namespace = "" if everywhere else namespace or implied
    reader = _Reader(Client())
    skipped = {*convert.NEVER_APPLIED, *(["Secret"] if no_secrets else [])}
    wanted = [kind for kind in kinds.served() if kind.name not in skipped]
    docs = reader.of_namespace(wanted, namespace) if namespace else reader.everything(wanted)
    manifests, notes = convert.for_kubernetes(docs, reader.imported_images())
    if implied:
        notes.append(f"this is only the context's namespace, {implied}: -A exports all")
    if no_secrets:
        notes.append("Secrets are left out: create them before you apply this file")
    notes += (f"{what} are missing, because you may not read them" for what in reader.refused)
    lines = [" ".join(printable(note).split()) for note in notes]
    output.write("".join(f"# {line}\n" for line in ("Exported from edgek for Kubernetes.", *lines)))
    for manifest in manifests:
        output.write("---\n" + output.yaml_text(manifest))
    for line in lines:
        click.echo(f"note: {line}", err=True)
    if reader.refused:
        hint = "" if namespace else "export a namespace with -n, or "
        raise Failure("the export is incomplete", f"{hint}ask an administrator to run it")


class _Reader:
    def __init__(self, client: Client) -> None:
        self._client = client
        self.refused: list[str] = []

    def everything(self, wanted: list[kinds.Kind], namespace: str = "") -> list[Doc]:
        return [
            {"apiVersion": kind.api_version, "kind": kind.name, **item}
            for kind in wanted
            for listing in self._get(kind.path(namespace), kind.plural)
            for item in listing["items"]
        ]

    def of_namespace(self, wanted: list[kinds.Kind], namespace: str) -> list[Doc]:
        docs = self._get(kinds.find("ns").path(name=namespace), "the Namespace's labels")
        docs += self.everything([kind for kind in wanted if kind.namespaced], namespace)
        by_name = {kind.name: kind for kind in wanted}
        for kind, name in convert.cluster_wide_references(docs):
            with tolerating("NotFound"):
                if kind in by_name:
                    docs += self._get(by_name[kind].path(name=name), f"the fields of {kind} {name}")
        return docs

    def imported_images(self) -> set[str]:
        """Those of the host that answers. It is empty if the caller may not list them."""
        try:
            return {item["name"] for item in self._client.get(IMAGES)["items"] if item["imported"]}
        except Failure:
            return set()

    def _get(self, path: str, what: str) -> list[Doc]:
        with tolerating("Forbidden"):
            return [self._client.get(path)]
        self.refused.append(what)
        return []

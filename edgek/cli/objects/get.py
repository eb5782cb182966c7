"""`edgek get`: prints objects as the agent's tables, or as YAML, JSON, names or templates."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.cli.output.documents import Printer
from edgek.client import targets
from edgek.client.failure import Failure
from edgek.client.http import Answer, Client
from edgek.client.targets import Target
from edgek.procedures.manifests.reader import Reader

TABLE = "text/plain;as=Table"
STREAMS_MAX = 20  # The agent accepts 256 connections from all clients together.


class GetOptions:
    """The options of one call."""

    def __init__(self, **fields: Any) -> None:
        self.namespace: str = fields["namespace"]
        self.everywhere: bool = fields["everywhere"]
        self.selector: str = fields["selector"]
        self.fields: str = fields["field_selector"]
        self.form: str = fields["form"]
        self.labels: bool = fields["show_labels"]
        self.headers: bool = not fields["no_headers"]
        self.label_columns: str = ",".join(fields["label_columns"])
        self.order: str = fields["sort_by"]
        self.tolerant: bool = fields["ignore_not_found"]

    @property
    def table(self) -> bool:
        return self.form in ("", "wide")

    def where(self) -> str:
        return "" if self.everywhere else self.namespace


@click.command(
    epilog=options.examples("""
edgek get pods                      a table
edgek get pods -A -o wide           in all namespaces, with addresses and nodes
edgek get deploy web -o yaml        one object as YAML
edgek get svc,deploy -l app=web     two kinds, by label
edgek get all                       pods, Services and workloads
edgek get -f web.yaml               the objects in the file
edgek get devices                   the devices of all hosts, granted or not
edgek get pods -w                   keep printing changes
edgek get pod web -o jsonpath={.status.podIP}
edgek get pods -o jsonpath='{range .items[*]}{.metadata.name}{"\\t"}{.status.podIP}{"\\n"}{end}'
edgek get pods -o custom-columns=NAME:.metadata.name,IMAGE:.spec.containers[*].image
edgek get pods --sort-by=.metadata.creationTimestamp
""")
)
@options.objects_argument("KIND [NAME...] | KIND/NAME...")
@reading.files_option
@options.namespace_option
@options.all_namespaces_option
@options.selector_option
@click.option(
    "--field-selector",
    metavar="FIELDS",
    default="",
    help="Only objects with these fields: spec.nodeName=n1,status.phase!=Running",
)
@click.option(
    "-o",
    "--output",
    "form",
    metavar="FORM",
    default="",
    help=f"{output.FORMS}; also jsonpath-file=FILE, jsonpath-as-json=TEMPLATE, "
    "custom-columns-file=FILE.",
)
@click.option("--sort-by", metavar="PATH", default="", help="Order by a field: .metadata.name")
@click.option("-w", "--watch", is_flag=True, help="Keep printing changes.")
@click.option("--show-labels", is_flag=True, help="Add a column with all labels.")
@click.option(
    "-L", "--label-columns", metavar="LABEL,...", multiple=True, help="Add a column for each label."
)
@click.option("--show-managed-fields", is_flag=True, help="Keep managedFields in YAML and JSON.")
@click.option("--no-headers", is_flag=True, help="Omit the header line.")
@click.option("--ignore-not-found", is_flag=True, help="Do not fail if an object does not exist.")
def get(args: tuple[str, ...], reader: Reader, watch: bool, **fields: Any) -> None:
    """List objects, or print them as YAML or JSON.

    KIND is a kind, its plural or its short name (po, svc, deploy). `edgek explain` lists them.
    """
    query = GetOptions(**fields)
    if not args and not reader.files:
        raise click.UsageError("Missing argument 'KIND', or -f FILE.")
    if args and args[0] in ("device", "devices"):
        from edgek.cli.objects import devices

        if watch or reader.files or query.selector or query.fields or query.order:
            raise click.UsageError("Devices cannot be watched, selected or sorted.")
        devices.show(args[1:], query.form, headers=query.headers)
        return
    wanted = targets.parse(args) if args else []
    if reader.files:
        from edgek.procedures.manifests.selection import described

        wanted += reversed(described(reader, query.namespace))
    shown = {"headers": query.headers, "managed_fields": fields["show_managed_fields"]}
    printer = None if query.table else output.printer(query.form, **shown)
    if watch:
        _follow(wanted, query, printer)
    elif printer is None:
        _tables(Client(), wanted, query)
    else:
        _documents(Client(), wanted, query, printer)


def _tables(client: Client, wanted: list[Target], query: GetOptions) -> None:
    several = len({t.kind for t in wanted}) > 1
    printed, headed = False, None
    for target in wanted:
        heads = query.headers and headed != target.kind
        answer = _ask(client, target, query, prefix=several, headers=heads)
        text = answer.text() if answer is not None else ""
        if text and printed and headed != target.kind:
            output.write("\n")
        if text:
            headed, printed = target.kind, True
        output.write(text)
    if not printed and not query.tolerant:
        where = f" in namespace {query.namespace}" if not query.everywhere else ""
        namespaced = any(t.kind.namespaced for t in wanted)
        sys.stderr.write(f"No resources found{where if namespaced else ''}.\n")


def _documents(client: Client, wanted: list[Target], query: GetOptions, printer: Printer) -> None:
    docs: list[dict[str, Any]] = []
    for target in wanted:
        answer = _ask(client, target, query)
        if answer is None:
            continue
        found = answer.json()
        kind = {"apiVersion": target.kind.api_version, "kind": target.kind.name}
        docs += [found] if target.name else [kind | doc for doc in found["items"]]
    single = len(wanted) == 1 and bool(wanted[0].name)
    if docs or not single:
        output.write(printer(docs, single))


def _ask(
    client: Client, target: Target, query: GetOptions, *, prefix: bool = False, headers: bool = True
) -> Answer | None:
    """Return None for a missing object if --ignore-not-found is set."""
    where = target.namespace or (query.namespace if target.name else query.where())
    path = target.kind.path(where, target.name)
    path += query_of(query, target, prefix=prefix, headers=headers)
    try:
        return client.request("GET", path, accept=TABLE if query.table else "application/json")
    except Failure as failure:
        if query.tolerant and failure.reason == "NotFound":
            return None
        raise


def query_of(
    query: GetOptions,
    target: Target,
    more: dict[str, str] | None = None,
    *,
    prefix: bool = False,
    headers: bool = True,
) -> str:
    more = dict(more or {})
    fields: dict[str, str] = {}
    if not target.name:
        fields |= {"labelSelector": query.selector, "fieldSelector": query.fields}
        fields["sortBy"] = "" if "watch" in more else query.order
    if query.table:
        fields |= {
            "wide": "true" if query.form == "wide" else "",
            "namespaces": "true" if query.everywhere and target.kind.namespaced else "",
            "labels": "true" if query.labels else "",
            "labelColumns": query.label_columns,
            "prefix": "true" if prefix else "",
            "headers": "" if headers else "false",
        }
    if query.fields and more.get("fieldSelector"):
        more["fieldSelector"] = f"{query.fields},{more['fieldSelector']}"
    params = {k: v for k, v in (fields | more).items() if v}
    return f"?{urlencode(params)}" if params else ""


def _follow(wanted: list[Target], query: GetOptions, printer: Printer | None) -> None:
    """Watch until interrupted, with one stream for each target. Without `printer`, print tables."""
    from edgek.client.fan_in import merged

    if query.order:
        sys.stderr.write("Warning: --watch does not sort: --sort-by is ignored\n")
    if len(wanted) > STREAMS_MAX:
        raise Failure(f"cannot watch more than {STREAMS_MAX} names", "select by label: -l app=web")
    several, headed = len({t.kind for t in wanted}) > 1, set()
    streams = []
    for target in wanted:
        heads = query.headers and target.kind not in headed
        headed.add(target.kind)
        streams.append(_texts(target, query, printer, prefix=several, headers=heads))
    for text in streams[0] if len(streams) == 1 else merged(streams):
        output.write(text)


def _texts(
    target: Target, query: GetOptions, printer: Printer | None, *, prefix: bool, headers: bool
) -> Iterator[str]:
    more = {"watch": "true"}
    if target.name:
        more["fieldSelector"] = f"metadata.name={target.name}"
    suffix = query_of(query, Target(target.kind), more, prefix=prefix, headers=headers)
    path = target.kind.path(target.namespace or query.where()) + suffix
    if printer is None:
        for chunk in Client().stream(path, TABLE).chunks():
            yield chunk.decode("utf-8", "replace")
        return
    import json  # Tables do not need it.

    for number, line in enumerate(Client().stream(path).lines()):
        event = json.loads(line)
        if event["type"] == "ERROR":
            raise Failure(f"watch ended: {event['object'].get('message', '')}")
        between = "---\n" if number and query.form == "yaml" else ""
        text = printer([event["object"]], True)
        yield between + text if between else text  # joining would drop the mark of Verbatim text

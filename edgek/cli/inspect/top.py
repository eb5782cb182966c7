"""`edgek top`: prints the current CPU and memory use of nodes or pods."""

from __future__ import annotations

import sys
from typing import Any
from urllib.parse import quote, urlencode

import click

from edgek.cli import complete, options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

ROOT = "/apis/metrics.k8s.io/v1beta1"
SUMMED = "edgek.dev/memory"  # Marks memory that was summed from processes.

Row = tuple[str, ...]


@click.command(
    epilog=options.examples("""
edgek top nodes
edgek top pods -A --sort-by memory
edgek top pods -l app=web --containers
edgek top pod web-7d4b9-x2x1a
""")
)
@click.argument("what", metavar="pods|nodes")
@click.argument("name", metavar="[NAME]", default="", shell_complete=complete.pods)
@options.namespace_option
@options.all_namespaces_option
@options.selector_option
@click.option("--containers", is_flag=True, help="Show each container separately.")
@click.option("--sort-by", type=click.Choice(["cpu", "memory"]), help="Sort by use, highest first.")
@click.option("--no-headers", is_flag=True, help="Omit the header line.")
def top(
    what: str,
    name: str,
    namespace: str,
    everywhere: bool,
    selector: str,
    containers: bool,
    sort_by: str | None,
    no_headers: bool,
) -> None:
    """Show the CPU and memory use of nodes or pods.

    All hosts measure for one second when you run the command.
    """
    kind = kinds.find(what).name
    if kind not in ("Pod", "Node"):
        raise Failure(f"there are no metrics for {what}", "use edgek top pods or edgek top nodes")
    client = Client()
    path = f"{ROOT}/nodes"
    if kind == "Pod":
        path = ROOT + ("" if everywhere else f"/namespaces/{quote(namespace, safe='')}") + "/pods"
    if name:
        path += "/" + quote(name, safe="")
    elif selector:
        path += "?" + urlencode({"labelSelector": selector})
    answer = client.get(path)
    items = [answer] if name else answer["items"]
    if sort_by:
        items.sort(key=lambda item: -_total(item, sort_by))
    rows = _node_rows(client, items) if kind == "Node" else _pod_rows(items, everywhere, containers)
    output.write(
        output.table(rows[1:] if no_headers else rows) if items else "nothing is running\n"
    )
    _footnotes(answer, items)


def _pod_rows(items: list[dict[str, Any]], everywhere: bool, each: bool) -> list[Row]:
    head = (("NAMESPACE",) if everywhere else ()) + (("POD", "NAME") if each else ("NAME",))
    rows: list[Row] = [(*head, "CPU(cores)", "MEMORY(bytes)")]
    for item in items:
        meta = item["metadata"]
        name = ((meta["namespace"],) if everywhere else ()) + (meta["name"],)
        if each:
            rows += [(*name, c["name"], *_figures(c["usage"])) for c in item["containers"]]
        else:
            total = {"cpu": _total(item, "cpu"), "memory": _total(item, "memory")}
            rows.append((*name, _cpu(total["cpu"]), _memory(total["memory"])))
    return rows


def _node_rows(client: Client, items: list[dict[str, Any]]) -> list[Row]:
    """The percentages are of the node's allocatable resources."""
    rows: list[Row] = [("NAME", "CPU(cores)", "CPU%", "MEMORY(bytes)", "MEMORY%")]
    nodes = client.get(kinds.find("nodes").path())["items"]
    have = {n["metadata"]["name"]: n.get("status", {}).get("allocatable", {}) for n in nodes}
    for item in items:
        name, usage = item["metadata"]["name"], item["usage"]
        cpu, memory = _figures(usage)
        shares = [_share(usage[what], have.get(name, {}).get(what)) for what in ("cpu", "memory")]
        rows.append((name, cpu, shares[0], memory, shares[1]))
    return rows


def _total(item: dict[str, Any], what: str) -> float:
    return sum(
        quantity(part["usage"][what])
        for part in item.get("containers", [{"usage": item.get("usage")}])
    )


def _figures(usage: dict[str, str]) -> tuple[str, str]:
    return _cpu(quantity(usage["cpu"])), _memory(quantity(usage["memory"]))


def _cpu(cores: float) -> str:
    return f"{-(-round(cores * 1e6) // 1000)}m"  # rounded up, as kubectl does


def _memory(size: float) -> str:
    return f"{int(size) >> 20}Mi"


def _share(used: str, of: str | None) -> str:
    whole = quantity(of) if of else 0.0
    return f"{100 * quantity(used) / whole:.0f}%" if whole else "<unknown>"


def quantity(text: str) -> float:
    """A Kubernetes quantity as the API writes it: "250m", "12Ki"."""
    from edgek.api.quantity import Quantity  # It needs attrs, which is slow to import.

    return float(Quantity.parse(text).value)


def _footnotes(answer: dict[str, Any], items: list[dict[str, Any]]) -> None:
    sys.stdout.flush()
    for node in answer.get("silent", ()):
        output.warn(f"node {node['node']} is missing: {node['message']}")
    if any(SUMMED in item["metadata"].get("annotations", {}) for item in items):
        output.warn(
            "memory is the sum over processes and excludes cached files, because a host "
            "has no cgroup memory controller"
        )

"""`edgek api-resources`: lists what the agent's discovery documents name."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import kinds


@click.command("api-resources", epilog=options.examples("edgek api-resources --api-group apps"))
@click.option("--api-group", "group", metavar="GROUP", help="Only this group; '' is the core.")
@click.option("--namespaced/--no-namespaced", default=None, help="Only kinds of this scope.")
@click.option("--verbs", metavar="VERB,...", multiple=True, help="Only kinds with all these verbs.")
@click.option("--no-headers", is_flag=True, help="Leave out the first line.")
@click.option("-o", "--output", "form", type=click.Choice(["wide", "name"]))
def api_resources(
    group: str | None,
    namespaced: bool | None,
    verbs: tuple[str, ...],
    no_headers: bool,
    form: str | None,
) -> None:
    """List the kinds that the agent serves. `edgek explain` lists them without an agent."""
    needed = {verb for text in verbs for verb in text.split(",") if verb}
    found = [
        (kind, row)
        for kind, row in kinds.resources()
        if group in (None, kind.group)
        and namespaced in (None, kind.namespaced)
        and needed <= {*row["verbs"]}
    ]
    found.sort(key=lambda it: (it[0].group, it[0].plural))
    if form == "name":
        output.write("".join(f"{k.plural}.{k.group}".removesuffix(".") + "\n" for k, _ in found))
        return
    more = ("verbs", "categories") if form else ()
    rows = [(*k.columns, *(",".join(row.get(field, ())) for field in more)) for k, row in found]
    table = output.table([(*kinds.HEADS, *map(str.upper, more)), *rows])
    output.write(table.partition("\n")[2] if no_headers else table)

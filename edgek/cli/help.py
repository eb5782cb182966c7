"""`edgek help`: lists and prints the pages of the manual, which is shipped in edgek/docs."""

from __future__ import annotations

import difflib

import click

from edgek.cli import manual, options
from edgek.cli.manual import ALIASES, GROUPS, TOPICS
from edgek.cli.verbs import VERBS, overview
from edgek.client.failure import Failure


def _complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    return sorted(name for name in {*TOPICS, *ALIASES, *VERBS} if name.startswith(incomplete))


@click.command(
    "help",
    epilog=options.examples("""
edgek help                  list the commands and the topics
edgek help updates          read one page of the manual
edgek help folders          read one section of a page
edgek help rollout status   the same as edgek rollout status --help
"""),
)
@click.argument("names", metavar="[TOPIC | VERB...]", nargs=-1, shell_complete=_complete)
@click.pass_context
def help_(ctx: click.Context, /, names: tuple[str, ...]) -> None:
    """Read the manual. It needs no agent and no network.

    On a terminal, a page is shown in your pager ($PAGER, or less).
    """
    if not names:
        click.echo(f"{overview()}\nManual topics:")
        width = max(map(len, TOPICS))
        for group, topics in GROUPS.items():
            click.echo(f"\n{group}:")
            for topic in topics.split():
                click.echo(f"  {topic:<{width}}  {manual.title(topic)}")
        return
    topic = "-".join(names).lower().removesuffix(".md")
    if topic in TOPICS or topic in ALIASES:
        click.echo_via_pager(manual.text(topic))
    elif names[0] in VERBS:
        ctx.find_root().command.main([*names, "--help"], "edgek", standalone_mode=False)
    else:
        near = difflib.get_close_matches(topic, {*TOPICS, *ALIASES, *VERBS}, 1)
        hint = f"did you mean {near[0]}?" if near else f"the topics are: {', '.join(TOPICS)}"
        raise Failure(f"no such help topic: {' '.join(names)}", hint)

"""`edgek help`: lists and prints the pages of the manual, which is shipped in edgek/docs."""

from __future__ import annotations

import difflib
from importlib import resources

import click

from edgek.cli import options
from edgek.cli.verbs import VERBS, overview
from edgek.client.failure import Failure

# The topics in reading order. A test holds that the README lists the same ones.
GROUPS = {
    "Start": "install tour adopt clusters",
    "Concepts": "concepts settledness failures security",
    "Guides": """
        compose from-docker updates protecting-data recovery
        workloads statefulsets daemonsets jobs containers images manifests
        python-apps git autoscaling quotas grants folders devices shares
        monitoring volumes volume-files moving-volumes
        networking ingress gateway annotations logins certificates firewalls lan
        remote-access kubernetes-clients helm roles service-accounts
        dashboard notifications troubleshooting moving-to-kubernetes
    """,
    "Reference": """
        cli configuration fields compose-keys update-policies snapshots backup
        verdicts sensors metrics limits compatibility performance
    """,
    "Development": "architecture adding-a-kind test-hosts soak",
}
# Topics that are sections of another page.
ALIASES = {
    "acme": "certificates",
    "compose-routes": "compose",
    "gpus": "devices",
    "host-state": "troubleshooting",
    "image-updates": "updates",
    "loops": "settledness",
    "offsite": "backup",
    "overlays": "manifests",
    "replicas": "snapshots",
    "restore-points": "updates",
    "scale-to-zero": "autoscaling",
    "server-side-apply": "kubernetes-clients",
    "text": "limits",
    "volume-disks": "volumes",
}
TOPICS = [topic for topics in GROUPS.values() for topic in topics.split()]


def _page(topic: str) -> str:
    return (resources.files("edgek") / "docs" / f"{topic}.md").read_text("utf-8")


def _complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    return sorted(name for name in {*TOPICS, *ALIASES, *VERBS} if name.startswith(incomplete))


@click.command(
    "help",
    epilog=options.examples("""
edgek help                  list the commands and the topics
edgek help updates          read one page of the manual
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
                title = next(line[2:] for line in _page(topic).splitlines() if line[:2] == "# ")
                click.echo(f"  {topic:<{width}}  {title}")
        return
    topic = "-".join(names).lower().removesuffix(".md")
    topic = ALIASES.get(topic, topic)
    if topic in TOPICS:
        click.echo_via_pager(_page(topic).rstrip("\n"))
    elif names[0] in VERBS:
        ctx.find_root().command.main([*names, "--help"], "edgek", standalone_mode=False)
    else:
        near = difflib.get_close_matches(topic, {*TOPICS, *ALIASES, *VERBS}, 1)
        hint = f"did you mean {near[0]}?" if near else f"the topics are: {', '.join(TOPICS)}"
        raise Failure(f"no such help topic: {' '.join(names)}", hint)

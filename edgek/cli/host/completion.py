"""`edgek completion`: prints the script that lets a shell complete verbs, kinds and names."""

from __future__ import annotations

import os

import click
from click.shell_completion import BashComplete, get_completion_class

from edgek.cli import options

_WORD_BREAKS = ("=", ":")


class Bash(BashComplete):
    """Completes for bash, which passes `A=b` as three words and does not expand `~`."""

    def get_completion_args(self) -> tuple[list[str], str]:
        pieces, incomplete = super().get_completion_args()
        words: list[str] = []
        previous = ""
        for piece in pieces:
            if words and (piece in _WORD_BREAKS or previous in _WORD_BREAKS):
                words[-1] += piece
            else:
                words.append(os.path.expanduser(piece))
            previous = piece
        return words, incomplete


@click.command(
    epilog=options.examples("""
source <(edgek completion bash)                 in this shell
edgek completion bash > /etc/bash_completion.d/edgek
edgek completion zsh > "${fpath[1]}/_edgek"
edgek completion fish > ~/.config/fish/completions/edgek.fish
""")
)
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> None:
    """Print the completion script of a shell."""
    from edgek.cli.root import edgek

    cls = get_completion_class(shell)
    assert cls is not None, "click knows all three"
    maker = cls(edgek, {}, "edgek", "_EDGEK_COMPLETE")
    click.echo(maker.source_template % maker.source_vars())

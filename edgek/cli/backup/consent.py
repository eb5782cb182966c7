"""How `edgek protect` and `edgek restore --kit` ask before each set of changes."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.cli.output import reports
from edgek.client.console import Console, require_consent, say_lines

DRY_RUN = "Nothing was changed (dry run)."


def agree(
    console: Console, lines: Iterable[str], *, yes: bool, dry_run: bool, form: str = "text"
) -> None:
    """Show the next changes, and ask. A dry run ends here."""
    lines = list(lines)
    say_lines(console, lines)
    if dry_run:
        console.say(DRY_RUN)
        reports.show({"plan": lines}, form)
        raise SystemExit(0)
    require_consent(console, yes=yes)

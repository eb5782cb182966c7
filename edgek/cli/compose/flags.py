"""Declares --yes and --trust-files, and the flags of Docker Compose that are ignored or refused."""

from __future__ import annotations

from collections.abc import Callable

import click

from edgek.cli.options import F, trust_option
from edgek.client.failure import Failure

yes = click.option("-y", "--yes", is_flag=True, help="Run sudo for missing grants, without asking.")


def trust_files(command: F) -> F:
    """Accept the group's --trust-files after the verb too."""

    def note(ctx: click.Context, _param: click.Parameter, given: bool) -> None:
        if given and not ctx.resilient_parsing:
            ctx.obj.trust_files = True

    return trust_option(expose_value=False, callback=note)(command)


def harmless(*names: str, takes_value: bool = False) -> Callable[[F], F]:
    """Accept and ignore one flag, which has these names. The help hides it."""
    return click.option(*names, is_flag=not takes_value, hidden=True, expose_value=False)


def refused(*names: str, hint: str, takes_value: bool = False) -> Callable[[F], F]:
    """Refuse one flag, which has these names. The `hint` says what to do instead."""

    def refuse(ctx: click.Context, _param: click.Parameter, value: object) -> None:
        if value and not ctx.resilient_parsing:
            raise Failure(f"{max(names, key=len)} is not supported", hint)

    return click.option(
        *names, is_flag=not takes_value, hidden=True, expose_value=False, callback=refuse
    )

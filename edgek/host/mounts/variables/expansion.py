"""Expands Kubernetes' `$(NAME)` references in variables, commands and arguments.

A reference to an unknown variable is left unchanged. `$$` is a literal dollar sign, so `$$(NAME)`
becomes `$(NAME)`. A name is everything up to the next `)`, and an unclosed `$(` is plain text.

Source: k8s.io/kubernetes/third_party/forked/golang/expansion.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from edgek.api.container import EnvVar

# More than a container can be given. Each variable may hold the one before it twice, and thirty of
# those would take all memory.
EXPANDED_CHARACTERS_MAX = 1 << 20
_REFERENCE = re.compile(r"\$(?:\$|\(([^)]*)\))")


def expand(text: str, env: Mapping[str, str]) -> str:
    """Expand the references in `text`, stopping after EXPANDED_CHARACTERS_MAX characters."""
    left = EXPANDED_CHARACTERS_MAX

    def one(match: re.Match[str]) -> str:
        nonlocal left
        name = match.group(1)
        if name is None or left < 0:
            return "$" if name is None else match.group(0)
        value = env.get(name, match.group(0))
        left -= len(value)
        return value

    return _REFERENCE.sub(one, text) if "$" in text else text


def missing(text: str, env: Mapping[str, str]) -> tuple[str, ...]:
    """The names that `expand` would leave as they are written."""
    names = (match.group(1) for match in _REFERENCE.finditer(text))
    return tuple(name for name in names if name is not None and name not in env)


def written(env: Iterable[EnvVar]) -> dict[str, str]:
    """Return the variables for expanding an exec probe's command. As in Kubernetes, only literal
    values are known, and variables from other sources are empty."""
    return {var.name: var.value or "" for var in env}


def literal(text: str) -> str:
    """Protect text from Kubernetes, which expands `$(NAME)` and turns `$$` into `$`."""
    return re.sub(r"\$(?=[$(])", "$$", text)

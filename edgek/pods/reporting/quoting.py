"""Prepares the output of a probe or a hook for a status or an Event.

The role `view` can read those, and a command that fails often prints its arguments. So the values
of the pod's Secrets are replaced by their keys.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from edgek.api.pod import Pod
from edgek.api.podspec import references
from edgek.errors import ConfigError
from edgek.host.mounts.variables.env import Secrets, decode_secret

CHARACTERS_MAX = 1024
# A Secret also has all of an env file's ports and flags, which would match by chance.
HIDDEN_CHARACTERS_MIN = 6


def quoted(output: str, pod: Pod, secrets: Secrets) -> str:
    keys = {line: key for key, line in _lines(pod, secrets) if line in output}
    if keys:
        longest_first = sorted(keys, key=len, reverse=True)
        pattern = "|".join(map(re.escape, longest_first))
        output = re.sub(pattern, lambda found: f"${{{keys[found[0]]}}}", output)
    return output[:CHARACTERS_MAX]


def _lines(pod: Pod, secrets: Secrets) -> Iterator[tuple[str, str]]:
    """Yield each line to hide, after its key."""
    names = {each.name for each in references.of_pod(pod.spec) if each.kind == "Secret"}
    for secret in filter(None, (secrets(pod.key.namespace, name) for name in sorted(names))):
        for key in secret.data:
            with suppress(ConfigError):  # No container has got such a value.
                text = decode_secret(secret, key).decode(errors="replace")
                lines = (line.strip() for line in text.splitlines())
                yield from ((key, line) for line in lines if len(line) >= HIDDEN_CHARACTERS_MIN)

"""Runs one lifecycle hook (a command, an HTTP request or a sleep) and reports why it failed.

The pod worker decides when a hook runs and what its failure means. As in Kubernetes, any HTTP
response counts as success, and a hook has no timeout of its own: preStop gets the rest of the grace
period. Source: Kubernetes, pkg/kubelet/lifecycle/handlers.go.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

import trio

from edgek.api.container import Container, LifecycleHandler
from edgek.errors import EdgekError
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.host.runtime.exec.overrides import NONE, Overrides
from edgek.pods.probes.runner import ask_http


class HookRunner:
    def __init__(self, zygote: Zygote) -> None:
        self._zygote = zygote

    async def run(
        self,
        handler: LifecycleHandler,
        container: Container,
        pid: int,
        address: str,
        timeout_s: float = inf,
        overrides: Overrides = NONE,
    ) -> str:
        """Return why the hook failed, or "" if it succeeded."""
        if handler.exec is not None:
            return await self._exec(handler.exec.command, pid, timeout_s, overrides)
        if handler.http_get is not None:
            status, why = await ask_http(handler.http_get, container, address, timeout_s)
            return "" if status else why
        if handler.sleep is not None:
            with trio.move_on_after(timeout_s):
                await trio.sleep(handler.sleep.seconds)
        return ""

    async def _exec(
        self, argv: Sequence[str], pid: int, timeout_s: float, overrides: Overrides
    ) -> str:
        try:
            done = await self._zygote.run_hook(pid, argv, timeout_s=timeout_s, overrides=overrides)
        except EdgekError as error:
            return str(error)
        output = done.output.decode(errors="replace").strip()
        if done.timed_out:
            return f"command did not finish within {timeout_s:g}s: {output}".rstrip(": ")
        if done.exit_code == 0:
            return ""
        return f"command ended with exit code {done.exit_code}: {output}".rstrip(": ")

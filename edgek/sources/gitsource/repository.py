"""Reads the objects of a repository's newest commit. The checkout is removed at once."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path

import trio

from edgek.api.kinds.gitsource import GitSource
from edgek.config import Config
from edgek.errors import Invalid, Unavailable
from edgek.sources import process
from edgek.sources.cluster import SourceCluster
from edgek.sources.gitsource import git


class Repositories:
    """Both methods raise Unreachable, or another EdgekError."""

    head = staticmethod(git.remote_commit)

    def __init__(self, config: Config, cluster: SourceCluster | None = None) -> None:
        self._cluster = cluster
        self._config, self._turn = config, trio.Lock()
        self._numbers = count()
        self._in_use: set[Path] = set()  # the folders of the reads in progress

    async def read(
        self,
        source: GitSource,
        secret: Mapping[str, bytes],
        variables: Mapping[str, bytes],
    ) -> tuple[str, process.Built]:
        spec = source.spec
        checkouts = self._config.state_dir / ".checkout"
        folder = checkouts / str(next(self._numbers))
        try:
            async with self._turn:  # A build may wait for a pull, so it does not hold the lock.
                if not self._in_use:
                    await _remove(checkouts)  # A crash may have left some.
                self._in_use.add(folder)
                await trio.Path(checkouts).mkdir(0o700, exist_ok=True)
                await trio.Path(folder).mkdir(0o700)
                commit = await git.checkout(spec, secret, folder / "tree")
            built = await process.build(
                folder / "tree",
                spec.path or ".",
                name=source.key.name,
                namespace=spec.namespace or "default",
                bytes_max=self._config.body_bytes_max,
                variables={name: v.decode(errors="replace") for name, v in variables.items()},
                cluster=self._cluster,
            )
        except OSError as error:
            raise Unavailable(f"check out the repository: {error.strerror}") from error
        finally:
            await _remove(folder)
            self._in_use.discard(folder)
            if not self._in_use:
                with suppress(OSError):
                    checkouts.rmdir()  # No other read may begin in between.
        if built.errors:
            raise Invalid("read the commit", built.errors)
        return commit, built


async def _remove(folder: Path) -> None:
    """Remove a folder with its content, even if the task is cancelled."""
    with trio.CancelScope(shield=True):
        await trio.to_thread.run_sync(partial(shutil.rmtree, folder, ignore_errors=True))

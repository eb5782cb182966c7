"""Reads the objects of a repository's newest commit. The checkout is removed at once."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from functools import partial

import trio

from edgek.api.kinds.gitsource import GitSource
from edgek.config import Config
from edgek.errors import Invalid, Unavailable
from edgek.gitsource import git
from edgek.sources import process
from edgek.sources.cluster import Cluster


class Repositories:
    """Both methods raise Unreachable, or another EdgekError."""

    head = staticmethod(git.remote_commit)

    def __init__(self, config: Config, cluster: Cluster | None = None) -> None:
        self._cluster = cluster
        self._config, self._turn = config, trio.Lock()

    async def read(
        self,
        source: GitSource,
        secret: Mapping[str, bytes],
        variables: Mapping[str, bytes],
        dialect: process.Dialect = process.NEWEST,
    ) -> tuple[str, process.Built]:
        spec, folder = source.spec, self._config.state_dir / ".checkout"
        remove = partial(trio.to_thread.run_sync, shutil.rmtree, folder, True)
        async with self._turn:
            try:
                await remove()  # A crash may have left it.
                await trio.Path(folder).mkdir(0o700)
                commit = await git.checkout(spec, secret, folder / "tree")
                built = await process.build(
                    folder / "tree",
                    spec.path or ".",
                    name=source.key.name,
                    namespace=spec.namespace or "default",
                    bytes_max=self._config.body_bytes_max,
                    variables={name: v.decode(errors="replace") for name, v in variables.items()},
                    dialect=dialect,
                    cluster=self._cluster,
                )
            except OSError as error:
                raise Unavailable(f"check out the repository: {error.strerror}") from error
            finally:
                with trio.CancelScope(shield=True):
                    await remove()
        if built.errors:
            raise Invalid("read the commit", built.errors)
        return commit, built

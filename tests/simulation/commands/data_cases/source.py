"""Has a GitSource deliver the Compose file of `shop`. Every host runs the real loop."""

from pathlib import Path
from tempfile import TemporaryDirectory

from edgek.api.manifest import load_written
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.projects.compose import survey
from edgek.sources import objects
from edgek.sources.gitsource.task import Sources
from edgek.sources.process import Built
from edgek.sources.tree import Tree
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.volumes import Store
from tests.support.services.gitkit import FakeGit, gitsource


class ComposeGit(FakeGit):
    """A commit is a Compose file, which is translated with what one host knows."""

    def __init__(self, agent):
        super().__init__()
        self._store = agent.store

    async def read(self, source, secret, variables):
        commit, text = await self._tip(source.spec)
        return commit, self._built(text)

    def _built(self, text):
        host = survey.host(lambda kind, within: self._store.list(kind, within).docs, "shop")
        options = objects.ComposeOptions(name="shop", survey=lambda _: host)
        with TemporaryDirectory() as folder:
            Path(folder, "compose.yaml").write_text(text)
            written = objects.read(folder, Tree(), [], options)
        return Built(tuple(load_written(written, "compose.yaml")))


def deliver(site, compose_file):
    for agent in site.world.agents:
        git = ComposeGit(agent)
        git.push(compose_file)
        sources = Sources(agent.config, Store(agent), agent.cache, git, agent.wall)
        agent.volumes.tasks.start(sources.run)
    agent = site.world.agents[0]
    doc = _admit(agent, gitsource(interval="1h"), None, apply=True)
    agent.commit(Apply(ObjectKey("GitSource", "", "site"), doc), who="person")

"""A git server in memory, for the loop of GitSources."""

from hashlib import sha1

import trio

from edgek.api.files import overlay
from edgek.api.files.documents import Written, read_all
from edgek.api.manifest import load_written
from edgek.sources.process import Built


def gitsource(name="site", **spec):
    spec = {"url": f"https://git.invalid/{name}", "interval": "10s", **spec}
    meta = {"name": name}
    return {"apiVersion": "edgek.dev/v1", "kind": "GitSource", "metadata": meta, "spec": spec}


def maps(*names, value="1", namespace="default"):
    return "".join(
        "---\napiVersion: v1\nkind: ConfigMap\n"
        f"metadata: {{name: {name}, namespace: {namespace}}}\ndata: {{value: '{value}'}}\n"
        for name in names
    )


class FakeGit:
    """A commit is one file's text, or texts by name. A call raises `failure()`, or takes
    `delay_s()` to answer."""

    def __init__(self):
        self.tips, self.failure, self.delay_s = {}, None, lambda: 0
        self.fetches, self.secrets = 0, None

    def push(self, text, name="site"):
        url = f"https://git.invalid/{name}"
        self.tips[url] = sha1(repr((self.tips.get(url), text)).encode()).hexdigest(), text
        return self.tips[url][0]

    async def _tip(self, spec):
        tip = self.tips[spec.url]
        await trio.sleep(self.delay_s())
        if self.failure:
            raise self.failure()
        return tip

    async def head(self, spec, secret):
        return (await self._tip(spec))[0]

    async def read(self, source, secret, variables):
        commit, text = await self._tip(source.spec)
        self.fetches, self.secrets = self.fetches + 1, (secret, variables)
        manifests = []
        for file, content in ({"apps/web.yaml": text} if isinstance(text, str) else text).items():
            found = read_all(content.encode(), file)
            placed = [Written(it.value, overlay.in_file(it.place, file)) for it in found]
            manifests += load_written(placed, file)
        return commit, Built(tuple(manifests))

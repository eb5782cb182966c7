"""Registries in memory, which take the place of the HTTP client, and workloads that use them."""

import hashlib
import json
from urllib.parse import urlsplit

from edgek.util.net.http_client import HTTPError, Response

VERSION = "org.opencontainers.image.version"


def digest(body):
    return f"sha256:{hashlib.sha256(body).hexdigest()}"


class Hosts:
    """Every host has every image. `answer(method, url, headers)` may answer first."""

    def __init__(self):
        self.asked, self.documents, self.tags = [], {}, {}
        self.answer = lambda *_: None

    def keep(self, doc):
        body = json.dumps(doc).encode()
        self.documents[digest(body)] = body
        return digest(body)

    def image(self, version, architecture="amd64"):
        config = self.keep({"architecture": architecture, "config": {"Labels": {VERSION: version}}})
        return self.keep({"config": {"digest": config}, "layers": [{"size": 700}, {"size": 77}]})

    def push(self, repository, **versions):
        """Move the tag `latest` to an index with these versions, by architecture."""
        entries = [
            {"digest": self.image(v, name), "platform": {"os": "linux", "architecture": name}}
            for name, v in versions.items()
        ]
        self.tags[repository] = self.keep({"manifests": entries})
        return self.tags[repository]

    def methods(self):
        asked, self.asked = self.asked, []
        return [method for method, *_ in asked]

    async def fetch(self, method, url, *, headers, body, **_):
        self.asked.append((method, url, headers.get("Authorization", body.decode())))
        if isinstance(own := self.answer(method, url, headers), str):
            raise HTTPError(own)
        if own:
            return own
        repository, _, name = urlsplit(url).path.removeprefix("/v2/").rsplit("/", 2)
        found = self.tags.get(repository.rpartition("/")[2]) if name == "latest" else name
        if found not in self.documents:
            return Response(404, {}, b"")
        content = self.documents[found] * (method == "GET")
        return Response(200, {"docker-content-digest": found}, content)


def deployment(name, image, namespace="default", **pod):
    labels = {"app": name}
    spec = {"containers": [{"name": "c", "image": image}], **pod}
    return {
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "replicas": 1, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }  # fmt: skip


def policy(follow, namespace="default", name="images", selector=(), **images):
    spec = {"targets": {"selector": dict(selector)}, "images": {"follow": follow, **images}}
    meta = {"name": name, "namespace": namespace}
    return {"apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy", "metadata": meta, "spec": spec}

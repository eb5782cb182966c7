"""Loads Compose files in memory, and collects their errors."""

from __future__ import annotations

import errno
import posixpath

import pytest
from hypothesis import strategies as st

from edgek.errors import Invalid
from edgek.projects.compose import names
from edgek.projects.compose.reading.loading import load
from edgek.sources import objects
from edgek.sources.tree import Tree


class Files(dict):
    def read(self, path):
        if not path.startswith("shop/"):
            raise OSError(errno.EACCES, "it is outside the tree")
        data = self.get(path.removeprefix("shop/"))
        return data.encode() if isinstance(data, str) else data

    def names(self, path):
        inside = [n for n in self if posixpath.dirname(f"shop/{n}") == path]
        return [posixpath.basename(name) for name in inside] or None

    def executable(self, path):
        return False


def project(text, files=(), variables=(), **options):
    tree = Files({"compose.yaml": text, **dict(files)})
    return load([f"shop/{name}" for name in names.files_in(tree)], tree, dict(variables), **options)


def web(line):
    """A project whose service has this as its fourth line."""
    return f"services:\n  web:\n    image: nginx\n    {line}\n"


def errors(*args, **options):
    with pytest.raises(Invalid) as raised:
        project(*args, **options)
    return "\n".join(map(str, raised.value.errors))


def pieces(*parts):
    return st.lists(st.sampled_from(parts), max_size=10).map("".join)


TEXTS = pieces(*"${}:-+?/.~=,[]'\"\\ \n#01aA\0é", "${A", "80", "65536", "ro", "udp", "service:web")
INNER_KEYS = ["target", "source", "type", "path", "web", "default", "test", "soft", "published"]
VALUES = st.recursive(
    TEXTS | st.sampled_from([None, True, -1, 80, 1e30, "bind", "/d", "web"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(INNER_KEYS), inner),
    max_leaves=6,
)

PROJECT = """
services:
  web: {image: nginx, depends_on: {tool: {condition: service_healthy}, db: {}}, links: [tool]}
  db: {image: postgres}
  tool: {image: "%s", volumes: ["/var/run/docker.sock:/var/run/docker.sock", "own:/data"]}
volumes: {own: {}}
"""


def read(folder, text=PROJECT % "containrrr/watchtower", warnings=None, **options):
    (folder / "compose.yaml").write_text(text)
    warnings = [] if warnings is None else warnings
    found = objects.read(
        str(folder), Tree(), warnings, objects.ComposeOptions(name="app", **options)
    )
    return {f"{it.value['kind']}/{it.value['metadata']['name']}": it.value for it in found}

"""Runs `edgek export` against a store in which the controllers have done their work."""

import trio
import yaml

from edgek.procedures.manifests.files import stated
from tests.support.objects.quotakit import obj
from tests.support.paths import FIXTURES
from tests.support.readers import reader_of
from tests.support.server.command import COMMAND, Edgek
from tests.support.server.serverkit import serving

APPS = sorted((FIXTURES / "apps").glob("*.yaml"))


async def run_export(world, home, *flags):
    """Return the finished process, and the manifests that it printed."""
    argv, env = [*COMMAND, "export", "--for", "kubernetes", *flags], Edgek(world, home).environment
    done = await trio.run_process(
        argv, env=env, capture_stdout=True, capture_stderr=True, check=False
    )
    return done, list(yaml.safe_load_all(done.stdout))


def apply_apps(bench):
    """Apply each application in a namespace of its own. Return the keys of the objects."""
    keys = set()
    for file in APPS:
        has_namespace = "kind: Namespace" in file.read_text()
        namespace = "default" if has_namespace else file.stem
        docs = [dict(it.doc) for it in stated(reader_of(file), namespace)]
        if not has_namespace:
            docs.insert(0, obj("Namespace", namespace))
        keys.update(map(key_of, docs))
        bench.apply(yaml.safe_dump_all(docs))
    bench.run_all()
    return keys


def key_of(doc):
    return doc["kind"], doc["metadata"].get("namespace", ""), doc["metadata"]["name"]


async def export_of(bench, home, *flags):
    async with serving(store=bench.store) as world:
        done, manifests = await run_export(world, home, *flags)
    assert done.returncode == 0, done.stderr.decode()
    return manifests, done.stderr.decode()

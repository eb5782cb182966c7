"""An object that is changed by hand differs from its file, and the steps name that file."""

import json
import subprocess

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply, Delete, Scale
from edgek.cluster.store.edits.authors import CLIENT, CONTROLLER, WRITER
from edgek.projects import origins, wording
from edgek.sources.filedrop import task
from edgek.status.behaviours.registry import explain
from edgek.status.explain import dropped_files
from tests.shell.sources.filedrop.watched_folder import directory as directory
from tests.shell.sources.filedrop.watched_folder import quick as quick
from tests.shell.sources.filedrop.watched_folder import world as world
from tests.support.benches.controllerkit import deployment_yaml

WEB = ObjectKey("Deployment", "default", "web")
DIFFERS = "Deployment default/web differs in spec.replicas"
SCALER = {
    "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
    "metadata": {"name": "web", "namespace": "default"},
    "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
             "maxReplicas": 9},
}  # fmt: skip


async def write(world, change, writer=f"{CLIENT}root"):
    WRITER.set(writer)
    await world.store.commit([change])


def warnings(world):
    return list(dropped_files.warnings("n", world.cache.snapshot))


async def applied(world):
    world.write("web.yaml", deployment_yaml())
    await world.state_is("web.yaml", "Applied")
    await world.rest()


async def compared(world):
    """Wait until the file drop has seen the last write, and has acted on it."""
    await world.cache.wait_revision(world.store.revision())
    await world.until(lambda: not world.drop._drift.due)
    await world.rest()


async def test_a_change_by_hand_is_a_warning_until_its_step_undoes_it(world):
    file = world.directory / "web.yaml"
    async with world.agent():
        await applied(world)
        await write(world, Scale(WEB, 7))
        await world.until(lambda: warnings(world))

        (warning,) = warnings(world)
        keep, undo = warning.steps
        assert warning.text == f"the cluster has drifted from {file}: {DIFFERS}"
        assert keep.text() == f"on host n, make the same change in {file}"
        lines = explain(world.cache.snapshot.find(WEB), world.cache.snapshot, 0.0)
        assert f"it comes from {file} on host n" in lines
        assert f"it differs in spec.replicas, which lasts until {file} is saved again" in lines

        subprocess.run(undo.command.argv()[1:], check=True)  # noqa: ASYNC221
        await world.until(lambda: not warnings(world))
        assert world.store.get(WEB)["spec"]["replicas"] != 7


@pytest.mark.parametrize("end", ["set back", "deleted"])
async def test_the_warning_ends_with_the_difference(world, end):
    async with world.agent():
        await applied(world)
        stated = world.store.get(WEB)["spec"]["replicas"]
        await write(world, Scale(WEB, 7))
        await world.until(lambda: warnings(world))
        await write(world, Scale(WEB, stated) if end == "set back" else Delete(WEB))
        await world.until(lambda: not warnings(world))


async def test_a_change_while_the_agent_is_down_is_found_and_written_once(world):
    async with world.agent():
        await applied(world)
    await write(world, Scale(WEB, 7))
    async with world.agent():
        await world.until(lambda: warnings(world))
    before = world.store.revision()
    async with world.agent():
        await compared(world)
        assert len(warnings(world)) == 1
    assert world.store.revision() == before


async def test_an_autoscalers_change_is_no_drift_and_parses_nothing(world, monkeypatch):
    async with world.agent():
        await applied(world)
        await write(world, Apply(WEB._replace(kind=SCALER["kind"]), SCALER))
        with monkeypatch.context() as patched:
            patched.setattr(task, "read", None)
            await write(world, Scale(WEB, 8), f"{CONTROLLER}autoscaler")
            await compared(world)

        # A person's write starts a comparison, as that of `edgek update` does.
        doc = world.store.get(WEB)
        doc = {**doc, "metadata": {**doc["metadata"], "labels": {"added": "by-hand"}}}
        await write(world, Apply(WEB, json.loads(json.dumps(doc))))
        before = world.store.revision()
        await compared(world)
        assert (warnings(world), world.store.revision()) == ([], before)


async def test_a_step_names_the_file_that_the_agent_has_applied(world):
    async with world.agent():
        await applied(world)
        await world.cache.wait_revision(world.store.revision())
        snapshot = world.cache.snapshot
        step = origins.at_source(wording.edit("correct it", snapshot.find(WEB)), snapshot)
    assert step.text() == f"on host n, correct it in {world.directory}/web.yaml"


async def test_a_compose_project_is_compared_too(world):
    async with world.agent():
        world.write("shop.yaml", "services:\n  web: {image: localhost/web:1}\n")
        await world.state_is("shop.yaml", "Applied")
        await world.rest()
        key = WEB._replace(namespace="shop")
        edited = json.dumps(world.store.get(key)).replace("localhost/web:1", "localhost/web:2")
        await write(world, Apply(key, json.loads(edited)))
        await world.until(lambda: warnings(world))
        assert warnings(world)[0].text.endswith("differs in spec.template.spec.containers[0].image")
        snapshot = world.cache.snapshot
        edit = wording.edit("correct it", snapshot.find(key))
        subprocess.run(warnings(world)[0].steps[1].command.argv()[1:], check=True)  # noqa: ASYNC221
        await world.until(lambda: not warnings(world))
        assert origins.at_source(edit, snapshot).sentence.endswith(
            f"it in {world.directory}/shop.yaml"
        )

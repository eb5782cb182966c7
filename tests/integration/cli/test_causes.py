"""`status`, `why`, `wait --settled` and `apply --wait` tell each cause once, with its remedy."""

import json

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create
from edgek.controllers.settled import SETTLED, Caution, Verdict
from edgek.host.facts.health import DISK, NEARLY_FULL
from edgek.server.native.insight import UNSETTLED_MAX
from edgek.status.behaviours import registry
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml
from tests.support.objects.verdicts import container
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

HINT = "import it with `edgek image import FILE`"
NOW = "The Deployment has 0 ready pods."
NEXT = f"Next: {HINT}."
MORE = "`edgek why deployment.apps/web` has the other choices."
AFFECTS = "affects: service/web"


@pytest.fixture
def bench():
    """One missing image beside 21 rollouts."""
    bench = Bench()
    bench.apply(deployment_yaml(replicas=1, image="missing:1"), service_yaml())
    bench.settle()
    message = f"not found\nSettled  \x1b[2J (hint: {HINT})"
    container(bench, bench.pods()[0], waiting="ImagePullBackOff", message=message)
    for n in range(21):
        bench.apply(deployment_yaml(f"app{n}", replicas=1), service_yaml(f"app{n}"))
    bench.settle()
    return bench


async def test_one_missing_image_beside_21_rollouts(bench, tmp_path):
    async with serving(store=bench.store, now=lambda: bench.now) as world:
        edgek = Edgek(world, tmp_path)
        page = (await edgek("status")).splitlines()
        assert page[1].endswith("Unsettled: 1 problem and 21 changes in progress, listed below")
        assert page[3].startswith("Unsettled  deployment.apps/web: pod web-")
        assert r"not found\nSettled  \x1b[2J" in page[3]
        assert [line.strip() for line in page[4:7]] == [NOW, f"{NEXT} {MORE}", AFFECTS]
        assert len([line for line in page[7:] if line]) == 21
        assert (await edgek("status", "--all")).count("replicaset.apps/") == 22

        why = (await edgek("why", "deploy/web")).splitlines()
        assert why[1:3] == [f"  {NOW}", f"  {NEXT}"]

        failed = await edgek("wait", "--settled", "svc/web", "--fail-fast", code=3)
        assert failed.splitlines()[0] == "edgek: Unsettled"
        assert (failed.count("not found"), failed.count(HINT), failed.count("app0")) == (1, 1, 0)

        edgek.file.write_text(deployment_yaml("app0", replicas=1))
        late = await edgek("apply", "-f", str(edgek.file), "--wait", "--timeout=2s", code=1)
        _, answer, cause, hint = late.splitlines()
        assert answer == "edgek: not settled after 2s"
        assert cause.startswith("  Settling   deployment.apps/app0: 1 of 1 pod updated")
        assert hint.endswith("edgek why deployment.apps/app0")


async def test_the_json_lists_every_object(tmp_path):
    async with serving() as world:
        keys = [ObjectKey("Pod", "default", f"p{n}") for n in range(UNSETTLED_MAX + 1)]
        await world.store.commit([Create(key, {"metadata": {}, "spec": {}}) for key in keys])
        edgek = Edgek(world, tmp_path)
        said = json.loads(await edgek("status", "-o", "json"))
        assert len(said["unsettled"]) == len(said["causes"]) == len(keys)
        assert "... and 176 more: edgek status --all" in await edgek("status")


async def test_a_warning_is_shown_and_fails_nothing(tmp_path, monkeypatch):
    verdict = Verdict(SETTLED, warnings=(Caution("it expires soon", "renew it"),))
    monkeypatch.setattr(
        registry, "judge", lambda o, *_: verdict if o.KIND == "Pod" else Verdict(SETTLED)
    )
    async with serving() as world:
        await world.put_pod()
        edgek = Edgek(world, tmp_path)
        shown = "Warning    pod/web: it expires soon\n           Next: renew it\n"
        assert await edgek("wait", "--settled", "--fail-fast") == f"Settled\n{shown}"
        assert f"Settled: 1 warning, listed below\n\n{shown}" in await edgek("status")
        why = await edgek("why", "pod/web")
        assert "\n  warning: it expires soon\n    remedy: renew it\n" in why


async def test_why_shows_what_is_healthy_only_with_the_flag(bench, tmp_path):
    nearly_full = "DiskPressure is False: DiskIsNearlyFull"
    bench.board.report(DISK, ok=True, reason=NEARLY_FULL, message="little is left")
    bench.settle()
    async with serving(store=bench.store, now=lambda: bench.now) as world:
        edgek = Edgek(world, tmp_path)
        for name, wrong, healthy in (
            (f"node/{bench.node().key.name}", nearly_full, "RuntimeReady is True"),
            (f"node/{bench.node().key.name}", nearly_full, "cores requested"),
            ("deploy/web", "Available is False", "Progressing is True"),
        ):
            short, whole = await edgek("why", name), await edgek("why", name, "-v")
            assert (wrong in short, wrong in whole) == (True, True)
            assert (healthy in short, healthy in whole) == (False, True)
        assert "API:" not in await edgek("status")
        assert "API:" in await edgek("status", "-v")

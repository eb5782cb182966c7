"""An apply says when `rollback.data: Restore` will give no rollback."""

import pytest

from tests.support.server.rolekit import NATIVE, cluster, doc, workload

CLAIM = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
WORDS = "will not be rolled back"


def policy(data="Restore", **spec):
    rollback = {"probation": "1m", "data": data}
    targets = {"selector": {"matchLabels": {"app": "x"}}}
    return doc("WorkloadPolicy", spec={"targets": targets, "rollback": rollback, **spec})


def with_claim(kind="Deployment", **spec):
    made = workload(kind, volumes=CLAIM)
    made["spec"] |= spec
    return made


async def warning(it, *items):
    answer = await it.ask("", "POST", f"{NATIVE}/apply", {"items": items})
    assert answer.status == 200, answer.body
    await it.world.cache.wait_revision(it.world.store.revision())
    return answer.headers.get("warning", "")


@pytest.mark.parametrize(
    ("kind", "remedy"), [("Deployment", "strategy to Recreate"), ("DaemonSet", "a StatefulSet")]
)
async def test_it_is_accepted_with_a_warning_in_any_order(kind, remedy):
    rolling = with_claim(kind)
    async with cluster() as it:
        for items in ([policy(), rolling], [rolling, policy()], [policy()], [rolling]):
            said = await warning(it, *items)
            assert WORDS in said
            assert remedy in said
        assert WORDS not in await warning(it, workload("Deployment", "other"))


@pytest.mark.parametrize(
    "items",
    [
        [policy(), with_claim(strategy={"type": "Recreate"})],
        [with_claim(), policy("Keep")],
        [with_claim(), policy(together=True)],
        [policy(), workload("Deployment")],
    ],
)
async def test_the_apply_that_mends_it_gets_no_warning(items):
    async with cluster() as it:
        assert WORDS in await warning(it, policy(), with_claim())
        assert WORDS not in await warning(it, *items)


async def test_labels_that_are_null_are_none():
    rolling = with_claim()
    rolling["metadata"]["labels"] = None
    async with cluster() as it:
        assert WORDS in await warning(it, policy(), rolling)

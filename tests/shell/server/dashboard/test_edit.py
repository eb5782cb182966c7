"""The route behind the page's YAML editor."""

import logging

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from tests.support.server.rolekit import NATIVE, cluster, path, workload

WEB, EDIT = workload("Deployment", "web"), f"{NATIVE}/edit/deployments/shop/web"


@pytest.fixture
async def it():
    async with cluster() as made:
        await made.put(WEB)
        made.base = (await made.ask("ed", "GET", EDIT)).json()["text"]
        yield made


async def save(it, old, new, query=""):
    assert old in it.base
    body = {"base": it.base, "text": it.base.replace(old, new)}
    return (await it.ask("ed", "POST", EDIT + query, body)).json()


def changes(diff):
    return [line[0] + line[1:].strip(" -") for line in diff if line[0] in "+-"]


async def spec(it):
    return (await it.ask("", "GET", path(WEB))).json()["spec"]


async def test_a_dry_run_shows_the_diff_and_saving_is_logged_under_the_user(it, caplog):
    caplog.set_level(logging.INFO, "edgek.audit")
    tried = await save(it, "app:1", "app:2", "?dryRun=All")
    assert changes(tried["diff"]) == ["-image: app:1", "+image: app:2"]
    assert "app:1" in str(await spec(it))
    await it.world.store.commit(
        [PutStatus(ObjectKey("Deployment", "shop", "web"), {"replicas": 1})]
    )
    caplog.clear()
    assert await save(it, "app:1", "app:2") == tried
    assert "app:2" in str(await spec(it))
    (line,) = caplog.messages
    assert f"method=PATCH path={path(WEB)} status=200 as='ed'" in line


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("image: app:1", "imagee: app:1", "unknown field"),
        ("replicas: 1", "replicas: many", "spec.replicas"),
        ("replicas: 1", "replicas: 1: 2", "mapping"),
        ("securityContext: {}", "hostNetwork: true", "administrator"),
    ],
)
async def test_errors_have_their_lines(it, old, new, words):
    before = await spec(it)
    line = it.base[: it.base.index(old)].count("\n") + 1
    errors = (await save(it, old, new))["errors"]
    assert [error["line"] for error in errors if words in error["message"]] == [line], errors
    assert await spec(it) == before


async def test_a_change_by_somebody_else_is_shown_and_kept(it):
    await it.ask("ada", "PATCH", path(WEB), {"spec": {"replicas": 5}})
    newer = (await save(it, "app:1", "app:2"))["newer"]
    assert changes(newer["diff"]) == ["-replicas: 1", "+replicas: 5"]
    assert "app:1" in str(await spec(it))
    saved = (await it.ask("ed", "POST", EDIT, newer)).json()
    assert changes(saved["diff"]) == ["-image: app:1", "+image: app:2"]
    assert (await spec(it))["replicas"] == 5


async def test_it_needs_the_role_and_shows_a_secret_only_on_request(it):
    assert await it.code("vera", "GET", EDIT) == 403
    assert await it.code("vera", "POST", EDIT, {"base": it.base, "text": it.base}) == 403
    assert await it.code("ed", "POST", EDIT, {"base": "metadata: {}", "text": it.base}) == 400
    secret = f"{NATIVE}/edit/secrets/shop/key"
    assert await it.code("ed", "GET", secret) == 400
    assert await it.code("ed", "POST", secret, {"base": "", "text": ""}) == 400
    base = (await it.ask("ed", "GET", f"{secret}?reveal=true")).json()["text"]
    body = {"base": base, "text": base + "stringData: {k: new}\n"}
    saved = (await it.ask("ed", "POST", f"{secret}?reveal=true", body)).json()
    assert changes(saved["diff"]) == ["-k: aHVudGVyMg==", "+k: bmV3"]
    assert await it.code("ed", "GET", f"{NATIVE}/edit/secrets/bank/vault?reveal=true") == 403

"""What the commands do and say about the newer images of a Compose project."""

import re
import shlex
from types import SimpleNamespace

import pytest
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.pod import Pod
from edgek.api.stored import digests, offers
from edgek.api.stored.update_record import PASSED, PREFIX, Update
from edgek.cluster.accounts import pull_secret_names
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from tests.integration.cli.helpers import folder as folder
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving

OLD, NEW = (f"sha256:{digit * 64}" for digit in "12")
WATCHTOWER = "com.centurylinklabs.watchtower"


@pytest.fixture
async def edgek(tmp_path):
    async def check(workloads):
        return {
            (each.key, "reg.lan/private"): EdgekError("refuses").with_facts(
                cause=offers.LOGIN_NEEDED
            )
            for each in workloads
        }

    async def newer_versions(_workloads):
        return {}

    checker = SimpleNamespace(check=check, newer_versions=newer_versions)
    async with serving(tags=lambda: checker) as world:
        yield Edgek(world, tmp_path)


async def web(edgek):
    await edgek.world.cache.wait_revision(edgek.world.store.revision())
    return edgek.world.cache.snapshot.get(Deployment, "blog", "web")


async def apply(edgek, folder, service, **record):
    (folder / "compose.yaml").write_text(f"services: {{web: {{{service}}}}}")
    await edgek("apply", "-f", ".")
    old = await web(edgek)
    new = digests.with_record(old, evolve(digests.Digests(first={"a": [OLD]}), **record), "n1")
    offer = offers.text(old, {"a": offers.Offer(digest=NEW, over=OLD, is_new=True)})
    passed = Update(number=1, state=PASSED, since=0).text()
    new = with_annotations(new, {f"{offers.PREFIX}n1": offer, f"{PREFIX}n1": passed})
    await edgek.world.store.commit(edit(old, new))


def commands(text):
    return [shlex.split(each) for each in re.findall("`edgek ([^`]+)`", text)]


@pytest.mark.parametrize(
    ("keys", "failed"),
    [
        (f"labels: [{WATCHTOWER}.enable=false]", {}),
        (f"labels: [{WATCHTOWER}.monitor-only=true]", {}),
        ("x-edgek: {update: false}", {}),
        ("", {"a": [NEW]}),
    ],
)
async def test_what_is_spared_or_has_failed_is_updated_only_by_name(edgek, folder, keys, failed):
    await apply(edgek, folder, f"image: a, {keys}", failed=failed)
    said = await edgek("update", "--all", "--dry-run")
    assert ("Skipped" in said, "would update" in said) == (True, False)
    assert "would update service web of blog" in await edgek(*commands(said)[0], "--dry-run")


async def test_a_retry_takes_a_failed_image_after_an_undo(edgek, folder):
    await apply(edgek, folder, "image: a", failed={"a": [NEW]})
    await edgek("rollout", "retry", "-n", "blog", "deploy/web")
    taken = await web(edgek)
    assert (digests.of(taken), digests.record_of(taken).failed) == ({"a": NEW}, {})


@pytest.mark.parametrize(
    ("policy", "has_history"), [("always", False), ("missing", False), ("always", True)]
)
async def test_delete_warns_that_the_next_apply_pulls(edgek, folder, policy, has_history):
    await apply(edgek, folder, f"image: a, pull_policy: {policy}")
    if not has_history:
        await edgek("delete", "-n", "blog", "projecthistory/history")
    said = await edgek("delete", "-f", ".")
    assert ("`edgek update -n blog`" in said) == (policy == "always" and not has_history)


async def test_the_commands_for_a_login_work_and_keep_the_other_logins(edgek, folder):
    await apply(edgek, folder, "image: reg.lan/private")
    await edgek("patch", "-n", "blog", "sa/default", "-p", '{"imagePullSecrets":[{"name":"hub"}]}')
    create, patch = commands(await edgek("update"))
    await edgek(*create, "--docker-password", "secret")
    await edgek(*patch)
    template = (found := await web(edgek)).template()
    pod = Pod(metadata=found.metadata, spec=template.spec)
    kept, added = pull_secret_names(pod, edgek.world.cache.snapshot)
    assert (kept, "reg.lan" in create) == ("hub", True)
    await edgek("get", "secret", added, "-n", "blog")

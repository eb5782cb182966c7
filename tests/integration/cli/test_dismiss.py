"""`edgek dismiss` says which losses it accepts, and accepts none by the way."""

import json

from edgek.api.kinds.persistentvolumeclaim import INBOX, PersistentVolumeClaim
from edgek.cli.inspect import dismiss
from edgek.client.kinds import named
from edgek.client.targets import Target
from edgek.controllers.storage import losses
from tests.support.objects.storagekit import claim_yaml
from tests.support.server.command import edgek  # noqa: F401

LOSS = losses.Loss("a test", 60, 120)


async def test_it_prints_the_losses_that_it_accepts(edgek):  # noqa: F811
    async def claim():
        await edgek.world.cache.wait_revision(edgek.world.store.revision())
        return edgek.world.cache.snapshot.get(PersistentVolumeClaim, "default", "data")

    await edgek("apply", "-f", "-", stdin=claim_yaml().encode())
    await edgek.world.store.commit(losses.report(await claim(), LOSS))
    assert await edgek("dismiss", "pvc/data") == (
        "accepted the loss of any writes from 1970-01-01T00:01:00Z to 1970-01-01T00:02:00Z\n"
        "persistentvolumeclaim/data dismissed\n"
    )
    assert losses.of(await claim()) == []
    unbounded = losses.Loss("a test", losses.BEGINNING, 180)
    await edgek.world.store.commit(losses.report(await claim(), unbounded))
    assert "any writes until 1970-01-01T00:03:00Z\n" in await edgek("dismiss", "pvc/data")


def test_all_leaves_an_oscillating_claim_that_has_a_loss(monkeypatch, capsys):
    class Client:
        """It cannot write."""

        def exists(self, path):
            return True

        def get(self, path):
            return {"metadata": {"annotations": losses.marks(LOSS)}}

    target = Target(named(PersistentVolumeClaim.KIND), "data")
    monkeypatch.setattr(dismiss, "Client", Client)
    monkeypatch.setattr(dismiss, "_oscillating", lambda client: [(target, "default")])
    dismiss.dismiss.callback((), True, "default")
    assert "dismiss it by name" in capsys.readouterr().out


async def test_a_project_accepts_the_losses_of_a_claim_that_it_marks_as_an_inbox(edgek):  # noqa: F811
    async def claim():
        await edgek.world.cache.wait_revision(edgek.world.store.revision())
        return edgek.world.cache.snapshot.get(PersistentVolumeClaim, "default", "data")

    await edgek("apply", "-f", "-", stdin=claim_yaml().encode())
    await edgek.world.store.commit(losses.report(await claim(), LOSS))
    before = await claim()
    command = ("project", "dismiss", "default", "--inbox", "data")
    await edgek(*command, "--inbox", "typo", code=1)
    assert await claim() == before
    assert json.loads(await edgek(*command, "-o", "json")) == {
        "project": "default",
        "items": [{"claim": "data", "losses": [losses.span(LOSS)]}],
        "inboxes": ["data"],
    }
    assert losses.of(await claim()) == []
    assert INBOX in (await claim()).metadata.annotations

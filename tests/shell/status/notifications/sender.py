"""An agent's sender of notifications, with the real monitor and API."""

from __future__ import annotations

import logging
import time
from contextlib import asynccontextmanager

import pytest
import trio

from edgek.controllers.runtime import task as runtime
from edgek.status import notifier_task as task
from edgek.status.behaviours import registry as behaviours
from edgek.status.notifications import decision, status
from edgek.status.settledness import monitor
from tests.support.server.serverkit import serving
from tests.support.services.webhook import Webhook

STUCK = {
    "phase": "Pending",
    "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": "ErrImageNeverPull"}}}],
}


@pytest.fixture(autouse=True)
def _quick(monkeypatch, caplog):
    caplog.set_level(logging.DEBUG)
    for module, name in [(monitor, "COLLECT_S"), (task, "COLLECT_S"), (task, "RECHECK_S")]:
        monkeypatch.setattr(module, name, 0.005)
    monkeypatch.setattr(task, "REST_FACTOR", 1)
    monkeypatch.setattr(task, "STORE_RETRY_S", 0.02)
    monkeypatch.setattr(decision, "CALM_S", (0.02, 0.02, 0.02))
    monkeypatch.setattr(decision, "GAP_S", 0.02)
    monkeypatch.setattr(task, "HEARTBEAT_S", 0.01)
    monkeypatch.setattr(decision, "RETRY_S", 0.01)
    monkeypatch.setattr(decision, "RETRY_MAX_S", 0.02)
    yield
    logged = [
        r.getMessage() for r in caplog.get_records("call") if r.name != "mail.log"
    ]  # aiosmtpd
    assert not [line for line in logged if "s3cret" in line or ".bug" in line]


class Agent:
    def __init__(self, world, client):
        self.world, self.client, self.hook = world, client, Webhook()
        self.judged = 0
        self.monitor = monitor.Monitor(world.cache, world.store, "n1", time.time)

    def is_unsettled(self):
        return self.monitor.summary.state == "Unsettled"

    async def judge(self):
        return self.summary()

    def summary(self):
        self.judged += 1
        return behaviours.summary(self.world.cache.snapshot, time.time())

    async def send(self, task_status):
        world = self.world
        sender = self.sending = task.Sender(
            world.cache, world.store, "n1", self.judge, time.time, 0.0
        )
        self.monitor.listen(sender.turned)
        with trio.CancelScope() as scope:
            task_status.started(scope)
            await sender.run()

    async def apply(self, *docs):
        answer = await self.client.ask("POST", "/apis/edgek.dev/v1/apply", {"items": docs})
        assert answer.status == 200, answer.body

    async def spoil(self):
        await self.world.put_pod(status=STUCK)

    async def mend(self):
        path = "/api/v1/namespaces/default/pods/web?gracePeriodSeconds=0"
        assert (await self.client.ask("DELETE", path)).status == 200

    def status(self):
        return next(iter(self.world.store.list("Notifier").docs)).get("status", {})

    async def delivered(self, state):
        wanted = {"state": state, "delivered": True}.items()
        await until(lambda: wanted <= self.status().get("lastMessage", {}).items())

    async def test(self):
        return await self.client.ask("POST", "/apis/edgek.dev/v1/notify/default/phone")


@asynccontextmanager
async def agent():
    async with serving() as world:
        made = Agent(world, await world.client())
        await world.nursery.start(
            runtime.run, [status.CONTROLLER], world.cache, world.store, time.time
        )
        world.nursery.start_soon(made.monitor.run)
        made.sender = await world.nursery.start(made.send)
        made.url = await made.hook.start(world.nursery)
        yield made


async def until(condition):
    with trio.fail_after(60):
        while not condition():  # noqa: ASYNC110
            await trio.sleep(0.005)

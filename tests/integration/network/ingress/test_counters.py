"""The real HAProxy counts requests for the sensors, and waits for a Service that sleeps."""

from functools import partial

import attrs
import trio

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.network.ingress import counters
from tests.support.network.haproxy import (  # noqa: F401  # noqa: F401
    DEADLINE_S,
    Client,
    answers,
    get,
    ingress,
    meta,
    pytestmark,
    read_head,
    serve,
    service,
    until,
    world,
)

WEB, SLOW = "127.81.2.1", "127.81.2.2"


def autoscaler():
    spec = {"sensors": [{"requestRate": {"ingress": "site", "perReplica": 5}}]}
    metadata = {"name": "web", "namespace": "default"}
    return structure_lenient(
        {"apiVersion": "edgek.dev/v1", "kind": "Autoscaler", "metadata": metadata, "spec": spec}
    )


async def counts(world):  # noqa: F811
    return counters.parse(await world.proxy.table(counters.TABLE))


async def is_counting(world):  # noqa: F811
    return "stick-table" in await trio.Path(world.proxy.directory / "running.cfg").read_text()


async def answer_slowly(stream):
    async with stream:
        await read_head(stream)
        await trio.sleep(0.21)
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


async def test_only_the_ingress_that_a_sensor_names_is_counted(world):  # noqa: F811
    for obj in (service("web", WEB), service("slow", SLOW), ingress(root="web", slow="slow")):
        world.put(obj)
    other = ingress(other="web")
    world.put(attrs.evolve(other, metadata=attrs.evolve(other.metadata, name="other", uid="other")))
    with trio.fail_after(DEADLINE_S):
        async with world.agent(), trio.open_nursery() as nursery:
            await nursery.start(serve, WEB, "web")
            await nursery.start(partial(trio.serve_tcp, answer_slowly, 8080, host=SLOW))
            await answers(world, "/", (200, "web"))
            assert await counts(world) == {}
            await until(trio.Path(world.proxy.directory / "running.cfg").exists)  # It comes last.
            assert not await is_counting(world)
            world.put(autoscaler())
            await until(partial(is_counting, world))
            for path in ("/", "/", "/", "/other", "/slow", "/slow"):
                assert (await get(world, path))[0] == 200
            ((name, found),) = (await counts(world)).items()
            assert (name, found.pop("requests"), sum(found.values())) == ("default/site", 5, 5)
            assert sum(n for bound, n in found.items() if int(bound) > 200) >= 2
            nursery.cancel_scope.cancel()


async def test_a_request_waits_for_a_sleeping_service_and_its_time_is_not_counted(world):  # noqa: F811
    for obj in (service("web", WEB), ingress(root="web"), autoscaler()):
        world.put(obj)
    world.host_ports.set_sleepers(frozenset({ObjectKey("Service", "default", "web")}))

    async def wake_late():
        await trio.sleep(3.2)  # Other Services get three attempts within two seconds.
        await nursery.start(serve, WEB, "web")

    with trio.fail_after(DEADLINE_S):
        async with world.agent(), trio.open_nursery() as nursery:
            await until(world.is_serving)
            nursery.start_soon(wake_late)
            assert await get(world, "/") == (200, "web")
            assert await counts(world) == {"default/site": {"requests": 1}}
            nursery.cancel_scope.cancel()

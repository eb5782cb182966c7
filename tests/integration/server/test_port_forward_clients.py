"""Unmodified clients forward ports and exec, to a pod on this node and on another."""

import os
import random
import re
import subprocess
import sys
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from tests.support.clients import KUBECTLS, needs_busybox
from tests.support.server.serverkit import BusyboxPodIO, serving
from tests.support.server.two_nodes import POD, two


@asynccontextmanager
async def forwarding(kubectl, world, home, **env):
    """Yields the process, and the local ports for port 7 (which echoes) and 9 (which refuses)."""
    await world.store.commit([PutStatus(ObjectKey("Pod", "default", "web"), {"phase": "Running"})])
    server = f"http://127.0.0.1:{await world.tcp_proxy()}"
    argv = [kubectl, "--server", server, "port-forward", "--address=127.0.0.1", "web", ":7", ":9"]
    env |= {"HOME": str(home), "KUBECONFIG": os.devnull}
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "check": False, "env": env}
    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            process = await nursery.start(partial(trio.run_process, argv, **options))
            out = b""
            while len(ports := re.findall(rb":(\d+) -> ", out)) < 2:
                out += (more := await process.stdout.receive_some())
                assert more, await process.stderr.receive_some()
            yield process, *map(int, ports)
            nursery.cancel_scope.cancel()


async def everything(stream):
    return b"".join([data async for data in stream])


async def echoes(port, size):
    """The echo ends only after our half-close has reached the pod."""
    data = random.randbytes(size)

    async def send():
        await stream.send_all(data)
        await stream.send_eof()

    async with await trio.open_tcp_stream("127.0.0.1", port) as stream, trio.open_nursery() as n:
        n.start_soon(send)
        assert await everything(stream) == data


@pytest.mark.parametrize(("where", "websocket"), [("n1", "true"), ("n2", "true"), ("n1", "false")])
@pytest.mark.parametrize("kubectl", KUBECTLS)
async def test_kubectl_forwards_many_connections(kubectl, where, websocket, tmp_path):
    async with (
        two(where) as (near, far, _),
        forwarding(kubectl, near, tmp_path, KUBECTL_PORT_FORWARD_WEBSOCKETS=websocket) as opened,
    ):
        process, echo, refusing = opened
        async with await trio.open_tcp_stream("127.0.0.1", refusing) as stream:
            assert await everything(stream) == b""
        async with trio.open_nursery() as nursery:
            for size in (0, 4_000_000, *[50_000] * 30):
                nursery.start_soon(echoes, echo, size)
        assert bool(far.pod_io.asked) == (where == "n2")
        for world in (near, far):
            await (await world.client()).ask("DELETE", f"{POD}?gracePeriodSeconds=0")
        async with await trio.open_tcp_stream("127.0.0.1", echo):
            assert b"not found" in await everything(process.stderr)
        assert await process.wait() == 1


@pytest.mark.parametrize("where", ["n1", "n2"])
@pytest.mark.parametrize("kubectl", KUBECTLS)
async def test_kubectl_execs_over_spdy(kubectl, where, tmp_path):
    env = {"HOME": str(tmp_path), "KUBECTL_REMOTE_COMMAND_WEBSOCKETS": "false"}
    async with two(where) as (near, _, _way):
        argv = [kubectl, "--server", f"http://127.0.0.1:{await near.tcp_proxy()}", "exec", "web"]
        run = partial(trio.run_process, env=env, capture_stdout=True, capture_stderr=True)
        data = random.randbytes(2_000_000)
        with trio.fail_after(120):
            assert (await run([*argv, "-i", "--", "cat"], stdin=data)).stdout == data
            done = await run([*argv, "-i", "--", "exit", "7"], stdin=data, check=False)
        assert (done.returncode, b"going\n" in done.stderr) == (7, True)


OFFICIAL = """
import sys
from kubernetes import client, stream

api = client.CoreV1Api(client.ApiClient(client.Configuration(host=sys.argv[1])))
route = api.connect_get_namespaced_pod_portforward
forward = stream.portforward(route, "web", "default", ports="9,7")
forward.socket(7).sendall(b"hello")
print(forward.socket(7).recv(5).decode())
assert forward.socket(9).recv(1) == b""
assert "nothing listens there" in forward.error(9)
forward.close()
route = api.connect_get_namespaced_pod_exec
print(stream.stream(route, "web", "default", command=["echo", "hi"], stdout=True))
"""
KR8S = """
import asyncio, sys
import kr8s.asyncio

async def main():
    api = await kr8s.asyncio.api(url=sys.argv[1], kubeconfig=False, serviceaccount=False)
    pod = await kr8s.asyncio.objects.Pod.get("web", namespace="default", api=api)
    async with pod.portforward(7, local_port=None) as port:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"hello")
        print((await reader.readexactly(5)).decode())
        writer.close()
    print((await pod.exec(["echo", "hi"])).stdout.decode())

asyncio.run(main())
"""


@needs_busybox
@pytest.mark.parametrize("program", [OFFICIAL, KR8S], ids=["official", "kr8s"])
async def test_python_clients_forward_a_port_and_exec(program):
    """Each runs in its own process, because the libraries leave sockets open."""
    async with serving(pod_io=BusyboxPodIO()) as world:
        ready = [{"type": type_, "status": "True"} for type_ in ("Ready", "ContainersReady")]
        await world.put_pod(status={"phase": "Running", "conditions": ready})
        argv = [sys.executable, "-c", program, f"http://127.0.0.1:{await world.tcp_proxy()}"]
        with trio.fail_after(150):
            done = await trio.run_process(argv, capture_stdout=True)
        assert done.stdout.split() == [b"hello", b"hi"]

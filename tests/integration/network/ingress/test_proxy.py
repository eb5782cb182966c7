"""The real HAProxy, kept by the real task: nobody's request is lost to a change.

Services are programs of the test on loopback addresses; the dataplane has tests of its own.
"""

import base64
import os
import signal
import socket
import stat
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import attrs
import pytest
import trio

from edgek import syscalls
from edgek.errors import Unavailable
from edgek.network.ingress import proxy, task
from edgek.network.ingress.default_certificate import COMMON_NAME
from edgek.network.ingress.haproxy import Files
from tests.support.network.haproxy import (
    DEADLINE_S,
    GATEWAY,
    Client,
    ProxiedObjects,
    answers,
    certificate,
    ingress,
    pytestmark,
    read_head,
    secret,
    serve,
    service,
    until,
    until_gone,
    world,
)
from tests.support.objects.ingresses import key_pair
from tests.support.paths import ROOT

__all__ = ["pytestmark", "world"]

RELOADS = 20


async def test_no_request_is_lost_to_any_change(world: ProxiedObjects):
    world.put(service("web", "127.81.1.1"))
    world.put(service("other", "127.81.1.2"))
    world.put(secret(key_pair()))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.1", "one")
            await nursery.start(serve, "127.81.1.2", "two")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                pauses = (0.0, 0.01, 0.1, 0.3)
                clients = [Client(world, tls=t, pause_s=p) for t in (False, True) for p in pauses]
                for client in clients:
                    nursery.start_soon(client.keep_asking)
                master = await world.proxy.pid()
                assert master is not None

                before = await certificate(world)
                world.put(secret(key_pair()))

                async def changed() -> bool:
                    return await certificate(world) != before

                await until(changed)
                world.put(ingress(root="web", shop="other"))
                await answers(world, "/shop/x", (200, "two"))
                world.put(service("web", "127.81.1.2"))
                await answers(world, "/", (200, "two"))
                world.put(ingress(root="web", shop="nobody"))
                await answers(world, "/", (200, "two"))

            # The agent is away. Its proxy is not; the next one takes it over as it is.
            counts = [client.answered for client in clients]

            async def went_on() -> bool:
                return all(c.answered > n for c, n in zip(clients, counts, strict=True))

            await until(went_on)
            async with world.agent():
                world.put(ingress(root="web", late="other"))
                await answers(world, "/late", (200, "two"))
            assert await world.proxy.pid() == master
            nursery.cancel_scope.cancel()


async def test_a_master_that_reloads_is_never_taken_for_gone(world: ProxiedObjects):
    """Who took it for gone would start a second one, or leave this one behind."""
    world.put(service("web", "127.81.1.9"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with world.agent():
            await until(world.is_serving)
        master = await world.proxy.pid()
        assert master is not None
        config = (world.proxy.directory / proxy.CONFIG).read_text()

        async def keep_looking() -> None:
            while True:  # as the next agent, who remembers nothing
                assert await proxy.Proxy(world.proxy.directory, spawn=True).pid() == master
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_looking)
            others = {p.name: "" for p in world.proxy.directory.iterdir()}  # stay as they are
            for n in range(RELOADS):
                await world.proxy.apply(Files(f"{config}# {n}\n", others))
            nursery.cancel_scope.cancel()

        (world.proxy.directory / proxy.PID).unlink()  # as for some microseconds of each reload
        assert await world.proxy.pid() == master


async def test_a_reload_whose_worker_cannot_start_has_failed(world: ProxiedObjects):
    """The check passes, and the new worker tries the port for a second before it gives up."""
    world.put(service("web", "127.81.1.10"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S), socket.create_server(("127.81.1.10", 0)) as taken:
        async with world.agent():
            await until(world.is_serving)
        running = world.proxy.directory / proxy.RUNNING
        config = running.read_text()
        others = {p.name: "" for p in world.proxy.directory.iterdir()}  # stay as they are
        more = f"{config}\nfrontend more\n  bind 127.81.1.10:{taken.getsockname()[1]}\n"
        for _ in range(2):
            with pytest.raises(Unavailable, match="did not load the new configuration"):
                await world.proxy.apply(Files(more, others))
            assert running.read_text() == config
        taken.close()
        await world.proxy.apply(Files(more, others))
        assert running.read_text() == more


async def test_secrets_are_private_and_go_with_the_last_ingress(world: ProxiedObjects):
    data = key_pair()
    world.put(service("web", "127.81.1.3"))
    world.put(secret(data))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.3", "one")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                folder, pid = world.proxy.directory, await world.proxy.pid()
                assert pid is not None
                assert stat.S_IMODE(folder.stat().st_mode) == 0o700
                secrets = [
                    p for p in folder.iterdir() if p.is_file() and b"PRIVATE" in p.read_bytes()
                ]
                assert len(secrets) >= 2
                assert {stat.S_IMODE(p.stat().st_mode) for p in secrets} == {0o600}
                key = base64.b64decode(data["tls.key"]).strip()
                (ours,) = (p for p in secrets if key in p.read_bytes())
                world.put(secret(key_pair()))

                async def replaced() -> bool:
                    return not ours.exists()

                await until(replaced)
                assert COMMON_NAME.encode() in await certificate(world, "nobody.test")

                world.delete(ingress(root="web"))
                process = syscalls.pidfd_open(pid)
                await trio.lowlevel.wait_readable(process)
                os.close(process)
                await until_gone(folder)
                assert world.host_ports.gateway == ""
            nursery.cancel_scope.cancel()


async def test_an_open_tunnel_does_not_keep_it_from_ending(world: ProxiedObjects, monkeypatch):
    monkeypatch.setattr(proxy, "STOP_S", 0.2)

    async def tunnel(*, task_status: trio.TaskStatus[None]) -> None:
        async def handle(stream: trio.SocketStream) -> None:
            await read_head(stream)
            head = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: t\r\nConnection: Upgrade\r\n\r\n"
            await stream.send_all(head)
            await stream.receive_some(1)  # until the proxy hangs up

        listeners = await trio.open_tcp_listeners(8080, host="127.81.1.8")
        task_status.started()
        await trio.serve_listeners(handle, listeners)

    world.put(service("web", "127.81.1.8"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(tunnel)
            async with world.agent():
                await until(world.is_serving)
                async with await trio.open_tcp_stream(GATEWAY, world.config.http_port) as stream:
                    upgrade = b"Upgrade: t\r\nConnection: Upgrade\r\n\r\n"
                    await stream.send_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n" + upgrade)
                    assert b" 101 " in await read_head(stream)
                    world.delete(ingress(root="web"))
                    assert await read_head(stream) == b""
            nursery.cancel_scope.cancel()


async def test_only_a_lack_of_memory_lets_a_change_cut_a_connection(
    world: ProxiedObjects, monkeypatch
):
    tunnel = b"Upgrade: t\r\nConnection: Upgrade\r\n"
    more = trio.Event()

    async def handle(stream: trio.SocketStream) -> None:
        async with stream:
            if b"upgrade" in (await read_head(stream)).lower():
                await stream.send_all(b"HTTP/1.1 101 Switching Protocols\r\n" + tunnel + b"\r\n")
            else:
                await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n")
                await more.wait()
                await stream.send_all(b"rest")
            with suppress(trio.BrokenResourceError):
                async for data in stream:
                    await stream.send_all(data)

    async def begin(headers: bytes) -> trio.SocketStream:
        stream = await trio.open_tcp_stream(GATEWAY, world.config.http_port)
        await streams.enter_async_context(stream)
        await stream.send_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n" + headers + b"\r\n")
        assert (await read_head(stream))[9:12] == (b"101" if headers else b"200")
        return stream

    async def change(n: int) -> None:
        world.put(service(f"s{n}", f"127.81.2.{n + 1}"))  # A new backend takes a new worker.
        world.put(ingress(root="web", other=f"s{n}"))

        async def loaded() -> bool:
            return (world.proxy.directory / proxy.RUNNING).read_text() != before

        before = (world.proxy.directory / proxy.RUNNING).read_text()
        await until(loaded)

    async def echoes(stream: trio.SocketStream) -> bool:
        await stream.send_all(b"x")
        return await stream.receive_some(1) == b"x"

    world.put(service("web", "127.81.1.10"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery, AsyncExitStack() as streams:
            listeners = await trio.open_tcp_listeners(8080, host="127.81.1.10")
            await nursery.start(trio.serve_listeners, handle, listeners)
            async with world.agent():
                await until(world.is_serving)
                download, busy = await begin(b""), [await begin(tunnel) for _ in range(2)]
                lone = []  # each keeps a worker of its own
                for n in range(10):
                    await change(n)
                    lone.append(await begin(tunnel))
                more.set()
                assert await download.receive_some(4) == b"rest"
                assert all([await echoes(stream) for stream in (*busy, *lone)])

                monkeypatch.setattr(proxy, "OLD_WORKERS_BYTES_MAX", 10 << 20)
                await change(10)
                assert await read_head(lone[0]) == b""
                assert all([await echoes(stream) for stream in (*busy, lone[-1])])
            await streams.aclose()
            nursery.cancel_scope.cancel()


async def test_systemd_starts_it_when_there_is_a_configuration(world: ProxiedObjects):
    """The test plays the path unit, with the command of the service unit."""
    unit = (ROOT / "systemd" / "edgek-ingress.service").read_text()
    command = unit.partition("ExecStart=")[2].partition("\n\n")[0].partition("\nUser=")[0]
    world.config = attrs.evolve(world.config, podman_spawn=False)
    folder = world.proxy.directory
    argv = command.replace("\\\n", " ").replace("/run/edgek/ingress", str(folder)).split()
    world.put(service("web", "127.81.1.6"))
    world.put(ingress(root="web"))

    async def path_unit() -> None:
        async def there() -> bool:
            return (folder / proxy.CONFIG).exists()

        await until(there)
        done = await trio.run_process(argv, check=False, capture_stderr=True)
        assert done.returncode == 0, done.stderr.decode()

    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.6", "one")
            async with world.agent():
                async with trio.open_nursery() as systemd:
                    systemd.start_soon(path_unit)
                    await answers(world, "/", (200, "one"))
                    world.put(ingress(root="web", more="web"))
                    await answers(world, "/more", (200, "one"))
                    world.delete(ingress(root="web"))  # it ends, and well
                await until_gone(folder)
            nursery.cancel_scope.cancel()


async def test_a_proxy_that_dies_is_started_again(world: ProxiedObjects):
    world.put(service("web", "127.81.1.4"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.4", "one")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                master = await world.proxy.pid()
                assert master is not None
                os.kill(master, signal.SIGKILL)

                async def another() -> bool:
                    return await world.proxy.pid() not in (None, master)

                await until(another)
                await answers(world, "/", (200, "one"))
            nursery.cancel_scope.cancel()


async def test_no_room_for_its_files_is_said_and_tried_again(world: ProxiedObjects, monkeypatch):
    def full(path: Path, text: str) -> None:
        raise OSError(28, "No space left on device")

    world.put(service("web", "127.81.1.7"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.7", "one")
            with monkeypatch.context() as patch:
                patch.setattr(proxy, "write_private", full)
                async with world.agent():

                    async def said() -> bool:
                        return world.part() == (False, "ProxyRefuses")

                    await until(said)
                    patch.undo()
                    await answers(world, "/", (200, "one"))
            nursery.cancel_scope.cancel()


async def test_without_haproxy_it_says_what_to_install_and_notices_when_it_is(
    world: ProxiedObjects, tmp_path: Path, monkeypatch
):
    programs = tmp_path / "sbin"
    programs.mkdir()
    for module in (proxy, task):
        monkeypatch.setattr(module, "PROGRAMS", (str(programs),))
    world.put(service("web", "127.81.1.5"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.5", "one")
            async with world.agent():

                async def said() -> bool:
                    return world.part() == (False, "ProxyMissing")

                await until(said)
                assert "apt-get install haproxy" in world.board.parts[task.PART].message
                assert not world.board.parts[task.PART].blocking
                assert world.host_ports.gateway == ""  # the ports stay whose they were
                (programs / "haproxy").symlink_to("/usr/sbin/haproxy")
                await answers(world, "/", (200, "one"))

                async def well() -> bool:
                    return world.part() == (True, "")

                await until(well)
            nursery.cancel_scope.cancel()

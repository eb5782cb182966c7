"""The queue sensors against real Redis, RabbitMQ and NATS servers on loopback ports."""

import asyncio
import contextlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import time

import pika
import pytest
import trio
from nats.aio.client import Client

from edgek.api.sensors import NATSQueue, RabbitMQQueue, RedisQueue
from edgek.autoscaling.sensors import nats, rabbitmq, redis
from edgek.autoscaling.sensors.interface import Reading
from tests.support.isolation import free_port
from tests.support.services.sensorkit import KEY, PASSWORD, Surroundings, deadline, failure, once


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    deadline(monkeypatch, 60)


def program(name):
    # Debian's /usr/sbin/rabbitmq-server is a wrapper that changes the user and the directories.
    found = shutil.which(name, path=f"/usr/lib/rabbitmq/bin:/usr/sbin:{os.environ['PATH']}")
    return found or pytest.skip(f"{name} is not installed")


@contextlib.contextmanager
def running(argv, port, folder, env=None):
    log = folder / f"{port}.log"
    with log.open("w") as output:
        process = subprocess.Popen(
            argv, cwd=folder, env=env, stdout=output, stderr=output, start_new_session=True
        )
    try:
        while True:
            assert process.poll() is None, log.read_text()
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                break
            time.sleep(0.05)
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def cli(tmp_path):
    port = free_port()

    def run(*lines):
        argv = ["redis-cli", "-e", "-p", str(port)]
        commands = "\n".join(lines)
        return subprocess.run(argv, input=commands, text=True, capture_output=True).stdout

    run.port = port
    argv = [program("redis-server"), "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with running(argv, port, tmp_path):
        yield run


def from_redis(cli, secret=PASSWORD, **fields):
    return redis.reader(RedisQueue(service="redis", **fields), Surroundings(cli.port, secret))


async def test_a_redis_list_is_read_over_one_connection_that_is_opened_again_when_lost(cli):
    async with contextlib.aclosing(from_redis(cli, list="my jobs")) as reader:
        assert await reader.read() == Reading(0)
        cli('RPUSH "my jobs" a b c')
        assert await reader.read() == Reading(3)
        assert "total_connections_received:4\n" in cli("INFO stats")  # and the first probe
        assert cli("CLIENT KILL TYPE normal") == "1\n"
        assert await reader.read() == Reading(3)


async def test_a_redis_group_counts_unread_and_unacknowledged_entries(cli):
    async def depth(group="workers"):
        return await once(from_redis(cli, stream="s", group=group))

    assert await depth() == Reading(0)
    cli(*(f"XADD s {n} a b" for n in range(1, 121)))
    assert "has no group 'workers'" in await failure(from_redis(cli, stream="s", group="workers"))
    cli("XGROUP CREATE s workers 0", "XREADGROUP GROUP workers me COUNT 5 STREAMS s >")
    cli("XACK s workers 1 2")
    assert await depth() == Reading(118)
    assert await depth(None) == Reading(120)
    cli("XDEL s 100")  # Redis no longer knows the lag.
    assert await depth() == Reading(117)
    cli(*["XADD s * a b"] * 1000)
    reading = await depth()
    assert (reading.value, "only 1000" in reading.partial) == (1003, True)


def jobs(cli):
    return contextlib.aclosing(from_redis(cli, stream="s", group="g"))


def take(count):
    return f"XREADGROUP GROUP g me COUNT {count} NOACK STREAMS s >"


async def test_a_capped_stream_reads_rightly_after_an_overflow(cli):
    cli("XGROUP CREATE s g 0 MKSTREAM", "XADD s * a b", take(1), *["XADD s MAXLEN 10 * a b"] * 50)
    async with jobs(cli) as reader:
        for left in (10, 5, 0):
            assert await reader.read() == Reading(left)
            cli(take(5))
        cli("XADD s MAXLEN 10 * a b")
        assert await reader.read() == Reading(1)
        cli(*["XADD s MAXLEN 1200 * a b"] * 1300)  # More than it counts.
        assert await reader.read() == Reading(1200)


@pytest.mark.parametrize("value", ["%20123", r'"\r\n*99999\r\n$7"', "x" * 100_000], ids=len)
async def test_what_the_entries_hold_does_not_matter(cli, value):
    cli("XGROUP CREATE s g 0 MKSTREAM", *(f"XADD s {n} a {value}" for n in range(1, 63)))
    cli(take(1), "XDEL s 30")
    async with jobs(cli) as reader:
        assert [await reader.read(), await reader.read()] == [Reading(60)] * 2
        cli("XDEL s 31")
        assert await reader.read() == Reading(59)


async def test_an_entry_that_is_too_large_to_fetch_still_asks_for_a_worker(cli):
    huge = "redis.call('XADD', 's', 2, 'a', string.rep('x', 9e6))"
    cli("XGROUP CREATE s g 0 MKSTREAM", "XADD s 1 a b", f'EVAL "{huge}" 0', "XADD s 3 a b")
    cli(take(1), "XDEL s 3")
    async with jobs(cli) as reader:
        reading = await reader.read()
        assert (reading.value, "only 1 " in reading.partial) == (1, True)
        cli(take(1))
        assert await reader.read() == Reading(0)


async def test_a_user_without_xrange_gets_the_lag(cli):
    cli("XGROUP CREATE s g 0 MKSTREAM", *["XADD s * a b"] * 9, take(5), "XTRIM s MAXLEN 6")
    cli("ACL SETUSER default -xrange")
    async with jobs(cli) as reader:
        assert await reader.read() == Reading(4)


@pytest.mark.parametrize("seed", range(3))
async def test_any_history_of_a_stream_is_read_rightly(cli, seed):
    rng, entries, added, delivered = random.Random(seed), [], 0, 0
    cli("XGROUP CREATE s g 0 MKSTREAM")
    for _ in range(60):
        count, step = rng.randint(1, 12), rng.choice(["add", "add", "take", "take", "delete"])
        if step == "add":
            new = range(added + 1, added + count + 1)
            cli(*(f"XADD s MAXLEN 15 {n} a b" for n in new))
            entries, added = [*entries, *new][-15:], new[-1]
        elif step == "take":
            cli(take(count))
            delivered = max([delivered, *[n for n in entries if n > delivered][:count]])
        elif entries:
            cli(f"XDEL s {entries.pop(rng.randrange(len(entries)))}")
        reading = await once(from_redis(cli, stream="s", group="g"))
        assert reading == Reading(sum(n > delivered for n in entries))


async def test_redis_errors_name_the_cause(cli):
    cli("SET text a", "SELECT 2", "RPUSH jobs a")
    assert "'text' is not a list" in await failure(from_redis(cli, list="text"))
    assert "'text' is not a stream" in await failure(from_redis(cli, stream="text"))
    assert "out of range" in await failure(from_redis(cli, list="jobs", database=99))
    assert "has no password" in await failure(from_redis(cli, list="jobs", password=KEY))
    cli("ACL SETUSER scaler on >other ~jobs +llen", f"CONFIG SET requirepass {PASSWORD}")
    assert "needs a login" in await failure(from_redis(cli, list="jobs"))
    wrong = await failure(from_redis(cli, PASSWORD + "\n", list="jobs", password=KEY))
    assert "key password of Secret login, which ends with a line break" in wrong
    assert await once(from_redis(cli, list="jobs", database=2, password=KEY)) == Reading(1)
    user = {"username": "scaler", "password": KEY}
    assert await once(from_redis(cli, "other", list="jobs", **user)) == Reading(0)
    assert "NOPERM" in await failure(from_redis(cli, "other", list="text", **user))


@pytest.fixture(scope="module")
def rabbit(tmp_path_factory):
    folder = tmp_path_factory.mktemp("rabbitmq")
    server, port, mapper = program("rabbitmq-server"), free_port(), free_port()
    everything = {"configure": ".*", "read": ".*", "write": ".*"}
    definitions = {
        "users": [{"name": "shop", "password": PASSWORD, "tags": ""}],
        "vhosts": [{"name": "/"}, {"name": "private"}],
        "permissions": [{"user": "shop", "vhost": "/", **everything}],
    }
    (folder / "definitions.json").write_text(json.dumps(definitions))
    (folder / "rabbitmq.conf").write_text(
        f"listeners.tcp.1 = 127.0.0.1:{port}\nload_definitions = {folder}/definitions.json\n"
        "distribution.listener.interface = 127.0.0.1\ndisk_free_limit.absolute = 1000\n"
    )
    env = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "ERL_EPMD_PORT": str(mapper),
        "RABBITMQ_NODENAME": "sensor@localhost",
        "RABBITMQ_DIST_PORT": str(free_port()),
        "RABBITMQ_CONFIG_FILE": f"{folder}/rabbitmq.conf",
        "RABBITMQ_ENABLED_PLUGINS_FILE": f"{folder}/plugins",
        "RABBITMQ_MNESIA_BASE": f"{folder}/data",
        "RABBITMQ_LOG_BASE": f"{folder}/log",
        "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",
    }
    epmd = [program("epmd"), "-address", "127.0.0.1", "-port", str(mapper)]
    with running(epmd, mapper, folder), running([server], port, folder, env):
        yield port


def from_rabbit(port, secret=PASSWORD, **fields):
    spec = RabbitMQQueue(service="rabbit", username="shop", password=KEY, **fields)
    return rabbitmq.reader(spec, Surroundings(port, secret))


@pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")
@pytest.mark.long
async def test_a_rabbitmq_queue_counts_its_ready_messages(rabbit):
    name = "größe (1)"
    login = pika.PlainCredentials("shop", PASSWORD)
    parameters = pika.ConnectionParameters(
        "127.0.0.1", rabbit, credentials=login, socket_timeout=60, stack_timeout=90
    )
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True, arguments={"x-max-length": 100})
        async with contextlib.aclosing(from_rabbit(rabbit, queue=name)) as reader:
            assert await reader.read() == Reading(0)
            for _ in range(7):
                channel.basic_publish("", name, b"job")
            assert await reader.read() == Reading(7)
            channel.basic_get(name)
            assert await reader.read() == Reading(6)


@pytest.mark.long
async def test_rabbitmq_errors_name_the_cause(rabbit):
    for _ in range(2):  # The first reading did not create the queue.
        assert "there is no queue 'jbos'" in await failure(from_rabbit(rabbit, queue="jbos"))
    assert "login was refused" in await failure(from_rabbit(rabbit, "wrong", queue="jobs"))
    for vhost in ("private", "missing"):
        assert f"vhost '{vhost}'" in await failure(from_rabbit(rabbit, queue="jobs", vhost=vhost))
    guest = rabbitmq.reader(RabbitMQQueue(service="rabbit", queue="jobs"), Surroundings(rabbit))
    assert "needs a login" in await failure(guest)
    wrong_system = redis.reader(RedisQueue(service="rabbit", list="jobs"), Surroundings(rabbit))
    assert "check the port" in await failure(wrong_system)


@contextlib.contextmanager
def nats_server(folder, config):
    port = free_port()
    (folder / "nats.conf").write_text(f"listen: 127.0.0.1:{port}\n{config}\n")
    with running([program("nats-server"), "-c", "nats.conf"], port, folder):
        yield port


def from_nats(port, secret=PASSWORD, stream="JOBS", **fields):
    spec = NATSQueue(service="nats", stream=stream, **fields)
    return nats.reader(spec, Surroundings(port, secret))


async def _fill(port):
    client = Client()
    await client.connect(f"nats://127.0.0.1:{port}", connect_timeout=60, token=PASSWORD)
    streams = client.jetstream(timeout=60)
    await streams.add_stream(name="JOBS", subjects=["jobs"])
    for _ in range(9):
        await streams.publish("jobs", b"job")
    subscription = await streams.pull_subscribe("jobs", "workers")
    for n in range(3):
        (message,) = await subscription.fetch(1, timeout=60)
        if n:
            await message.ack_sync(timeout=60)
    await client.close()


async def test_a_nats_consumer_counts_unread_and_unacknowledged_messages(tmp_path):
    config = (
        f'jetstream {{store_dir: "{tmp_path}"}}\nauthorization {{token: {PASSWORD}, timeout: 60}}'
    )
    with nats_server(tmp_path, config) as port:
        await trio.to_thread.run_sync(asyncio.run, _fill(port))
        async with contextlib.aclosing(from_nats(port, consumer="workers", token=KEY)) as reader:
            assert [await reader.read(), await reader.read()] == [Reading(7)] * 2
        assert await once(from_nats(port, token=KEY)) == Reading(9)
        assert "no stream 'X'" in await failure(from_nats(port, stream="X", token=KEY))
        assert "no consumer 'x'" in await failure(from_nats(port, consumer="x", token=KEY))
        assert "login was refused" in await failure(from_nats(port, "wrong", token=KEY))
        assert "needs a login" in await failure(from_nats(port))


async def test_nats_errors_name_the_cause(tmp_path):
    users = (
        f"{{user: shop, password: {PASSWORD}}}, "
        f"{{user: mute, password: {PASSWORD}, permissions: {{publish: other}}}}"
    )
    with nats_server(tmp_path, f"authorization {{timeout: 60, users: [{users}]}}") as port:
        assert "--jetstream" in await failure(from_nats(port, username="shop", password=KEY))
        denied = await failure(from_nats(port, username="mute", password=KEY))
        assert "publish to $JS.API.STREAM.INFO.JOBS" in denied

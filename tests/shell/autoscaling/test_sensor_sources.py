"""Sensors against servers that the tests play: documents, metrics and broken answers."""

import contextlib
import socket

import pytest
import trio
import trio.testing

from edgek.api import sensors
from edgek.api.duration import Duration
from edgek.api.quantity import Quantity
from edgek.autoscaling.sensors import histogram, http_json, metric, nats, rabbitmq, redis
from edgek.autoscaling.sensors.interface import Reading
from tests.support.services.sensorkit import (
    KEY,
    PASSWORD,
    FixedAnswer,
    Surroundings,
    deadline,
    failure,
    once,
    sends,
    serve,
)

ONE = Quantity.parse("1")
OK = b"HTTP/1.1 200 OK\r\n"


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    deadline(monkeypatch, 60)


def document(port, field="/pending", secret=PASSWORD, **fields):
    spec = sensors.HTTPQueue(service="jobs", path=f"/stats?key={PASSWORD}", field=field, **fields)
    return http_json.reader(spec, Surroundings(port, secret))


def pods(*names):
    environment = Surroundings()
    environment.addresses = {name: f"127.0.0.{n + 1}" for n, name in enumerate(names)}
    return environment


def exported(port, environment=None, kind="gauge", **labels):
    wanted = tuple(sensors.MetricLabel(name=name, value=value) for name, value in labels.items())
    source = {kind: sensors.PodMetric(name="jobs", port=port, labels=wanted)}
    return metric.reader(sensors.MetricSensor(**source, per_replica=ONE), environment or pods("a"))


READERS = {
    "redis": lambda port: redis.reader(
        sensors.RedisQueue(service="s", list="l", password=KEY), Surroundings(port)
    ),
    "rabbitmq": lambda port: rabbitmq.reader(
        sensors.RabbitMQQueue(service="s", queue="q", password=KEY), Surroundings(port)
    ),
    "nats": lambda port: nats.reader(
        sensors.NATSQueue(service="s", stream="s", token=KEY), Surroundings(port)
    ),
    "http": lambda port: document(port, bearer_token=KEY),
    "metric": exported,
}


@pytest.mark.parametrize("name", READERS)
async def test_a_server_that_is_down_silent_or_not_of_that_system(name, nursery, monkeypatch):
    async def hangs_up(stream):
        pass

    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert "connection refused" in await failure(READERS[name](unused.getsockname()[1]))
    assert "connection" in await failure(READERS[name](await serve(nursery, hangs_up)))
    garbage = await serve(nursery, sends(b"\x1b[2J\xff" + PASSWORD.encode() + b"\r\n\r\n"))
    assert "the answer is not" in await failure(READERS[name](garbage))
    deadline(monkeypatch, 0.05)
    assert "no answer within" in await failure(READERS[name](await serve(nursery, sends(b""))))


@pytest.mark.parametrize(
    ("name", "first", "forever"),
    [
        ("redis", b"$99999999999\r\n", b"x"),
        ("redis", b"*2147483647\r\n", b""),
        ("rabbitmq", b"\1\0\0\xff\xff\xff\xff", b""),
        ("nats", b"INFO ", b"x"),
        ("nats", b"", b"+OK\r\n"),
        ("http", OK + b"Content-Length: 99999999999\r\n\r\n", b""),
        ("http", OK + b"\r\n", b" "),
        ("metric", OK + b"Transfer-Encoding: chunked\r\n\r\n", b"200\r\n" + b"x" * 512 + b"\r\n"),
    ],
    ids=lambda value: str(value)[:24],
)
async def test_an_endless_answer_is_refused(name, first, forever, nursery):
    port = await serve(nursery, sends(first, forever * 4096))
    assert "larger than" in await failure(READERS[name](port))


@pytest.mark.parametrize(("name", "first"), [("redis", b"+"), ("http", OK + b"\r\n")])
async def test_a_trickle_does_not_extend_the_deadline(name, first, nursery, monkeypatch):
    deadline(monkeypatch, 0.1)
    port = await serve(nursery, sends(first, b"x", pause_s=0.01))
    assert "no answer within" in await failure(READERS[name](port))


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (b"-ERR \x1b[2J" + PASSWORD.encode() + b"x" * 5000 + b"\r\n", r"ERR \x1b[2J***"),
        (b":-1\r\n", "not in Redis's protocol"),
        (b"+many\r\n", "not in Redis's protocol"),
    ],
    ids=["echo", "negative", "text"],
)
async def test_what_redis_says_is_not_trusted(answer, message, nursery):
    async def handler(stream):
        async for request in stream:
            await stream.send_all(b"+OK\r\n" if b"AUTH" in request else answer)

    assert message in await failure(READERS["redis"](await serve(nursery, handler)))


async def test_a_document_is_read_over_one_connection_until_the_server_closes_it(nursery):
    site = FixedAnswer(b'{"pending": 12}')
    reader = document(await serve(nursery, site), secret="token\n", bearer_token=KEY)
    async with contextlib.aclosing(reader):
        assert [await reader.read(), await reader.read()] == [Reading(12)] * 2
        (stream,) = site.streams
        await stream.aclose()
        assert await reader.read() == Reading(12)
    assert b"\r\nAuthorization: Bearer token\r\n" in site.requests[0]


async def test_a_token_cannot_add_a_header(nursery):
    site = FixedAnswer()
    reader = document(await serve(nursery, site), secret=f"{PASSWORD}\r\nA: b", bearer_token=KEY)
    assert "HTTP forbids" in await failure(reader)
    assert not site.requests


@pytest.mark.parametrize(
    ("body", "field", "value"),
    [
        (b"3\n", "", 3),
        (b'\xef\xbb\xbf{"a/b": [0, {"~1": 2.5}]}', "/a~1b/1/~01", 2.5),
        (b'{"n": "17"}', "/n", 17),
    ],
)
async def test_a_pointer_finds_its_number(body, field, value, nursery):
    assert await once(document(await serve(nursery, FixedAnswer(body)), field)) == Reading(value)


@pytest.mark.parametrize(
    ("site", "message"),
    [
        (FixedAnswer(b"{}"), "no field '/pending'"),
        (FixedAnswer(b"[1]"), "no field '/pending'"),
        (FixedAnswer(b'{"pending": true}'), "a boolean, not a number"),
        (FixedAnswer(b'{"pending": null}'), "null, not a number"),
        (FixedAnswer(b'{"pending": "1,000"}'), "text, not a number"),
        (FixedAnswer(b'{"pending": -1}'), "is -1"),
        (FixedAnswer(b'{"pending": NaN}'), "not JSON"),
        (FixedAnswer(b"[" * 100_000), "not JSON"),
        (FixedAnswer(b'{"pending": 1}', 401), "check bearerToken"),
        (FixedAnswer(b'{"pending": 1}', 302), "redirects are not followed"),
    ],
)
async def test_a_document_without_a_depth(site, message, nursery):
    assert message in await failure(document(await serve(nursery, site)))


async def test_the_end_of_an_array_is_no_field(nursery):
    reader = document(await serve(nursery, FixedAnswer(b"[1]")), "/-")
    assert "no field '/-'" in await failure(reader)


async def test_a_gauge_is_summed_over_the_pods_that_answer(nursery):
    first = FixedAnswer(
        b'jobs{q="a",x="1"} 2\r\njobs{x="},",q="a"} 3e0 17\njobs{q="b"} 50\njobs_x 70\n'
    )
    second = FixedAnswer(b'# TYPE jobs gauge\njobs{q="a"} 4 # {trace="1"} 0.5\n')
    port = await serve(nursery, first)
    await serve(nursery, second, "127.0.0.2", port)
    environment = pods("a", "b")
    async with contextlib.aclosing(exported(port, environment, q="a")) as reader:
        assert await reader.read() == Reading(9, pods=2)
        second.status = 500
        partial = f"port {port} of pod b: the status of /metrics is 500"
        assert await reader.read() == Reading(5, partial, 1)
        assert len(first.streams) == 1
        environment.addresses = {}
        assert await reader.read() == Reading(0, pods=0)


async def test_a_silent_pod_does_not_keep_the_others_from_being_read(nursery, mock_clock):
    port, site = await serve(nursery, sends(b"")), FixedAnswer(b"jobs 4\n")
    await serve(nursery, site, "127.0.0.2", port)

    async def run_out_of_time():
        while not site.requests:
            await trio.testing.wait_all_tasks_blocked()
        await trio.testing.wait_all_tasks_blocked(0.1)
        mock_clock.jump(60)

    nursery.start_soon(run_out_of_time)
    reading = await once(exported(port, pods("a", "b")))
    assert reading == Reading(4, f"port {port} of pod a: no answer within 60s", 1)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"other 1\n", "does not export jobs"),
        (b"<html>\n<p>jobs 1", "check the path"),
        (b"# TYPE jobs gauge\rjobs 1\r", "does not export jobs"),
        (b"# TYPE jobs gauge\njobs\n", "not in Prometheus' text format"),
        (b"jobs NaN\n", "jobs is nan"),
        (b"jobs 1,5\n", "not in Prometheus' text format"),
        (b'jobs{a="1 1\n', "not in Prometheus' text format"),
        (b"# TYPE jobs counter\njobs 1\n", "use counter"),
        (b"# TYPE jobs histogram\njobs_count 1\n", "does not export jobs"),
        (b"jobs 1\n" * 2001, "more than 2000 series"),
        (b'jobs{a="' + b"\\" * 9000 + b'"} 1\n', "longer than"),
    ],
    ids=lambda value: str(value)[:24],
)
async def test_metrics_without_a_value(body, message, nursery):
    assert message in await failure(exported(await serve(nursery, FixedAnswer(body))))


async def test_a_counter_is_read_as_its_rate(nursery, mock_clock):
    site, environment = FixedAnswer(b"# TYPE jobs counter\njobs 1000\n"), pods("a", "b")
    port = await serve(nursery, site)
    await serve(
        nursery, FixedAnswer(b"other 1\n"), "127.0.0.2", port
    )  # It has counted nothing yet.
    async with contextlib.aclosing(exported(port, environment, "counter")) as reader:
        assert await reader.read() is None
        mock_clock.jump(2)
        site.body = b"jobs 1050\n"
        assert await reader.read() == Reading(25, pods=2)
        environment.addresses = {}
        assert await reader.read() == Reading(0, pods=0)


async def test_a_histogram_of_the_real_client_library(nursery, mock_clock):
    from prometheus_client.exposition import generate_latest
    from prometheus_client.metrics import Histogram
    from prometheus_client.registry import CollectorRegistry

    registry = CollectorRegistry()
    seconds = Histogram("seconds", "", ["path"], registry=registry, buckets=(0.1, 0.2, 1))

    def respond(*durations):
        for n, duration in enumerate(durations):
            seconds.labels(f"/{n % 2}").observe(duration)
        site.body = generate_latest(registry)

    def latency(below):
        spec = sensors.ResponseLatencySensor(histogram=source, below=Duration.parse(below))
        return histogram.reader(spec, pods("a"))

    site = FixedAnswer()
    source = sensors.PodMetric(name="seconds", port=await serve(nursery, site))
    rate = histogram.reader(sensors.RequestRateSensor(histogram=source, per_replica=ONE), pods("a"))
    slow, blind = latency("200ms"), latency("1s")
    respond(*[5] * 100)  # These are from before the first reading.
    assert [await rate.read(), await slow.read(), await blind.read()] == [None] * 3
    mock_clock.jump(1)
    respond(*[0.05] * 80, *[0.15] * 20)
    assert await once(rate) == Reading(100, pods=1)
    assert (await slow.read()).value == pytest.approx(0.15)
    assert "no bucket above 1s" in await failure(blind)
    mock_clock.jump(11)
    assert await once(slow) == Reading(0, pods=1)


async def test_a_reading_that_is_cancelled_leaves_no_connection(nursery):
    asked, closed = trio.Event(), trio.Event()

    async def handler(stream):
        async for _ in stream:
            asked.set()
        closed.set()

    async with trio.open_nursery() as readers:
        readers.start_soon(once, READERS["redis"](await serve(nursery, handler)))
        await asked.wait()
        readers.cancel_scope.cancel()
    await closed.wait()

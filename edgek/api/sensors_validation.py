"""The rules for an Autoscaler's sensors."""

from __future__ import annotations

import re

from edgek.api import schedule
from edgek.api.container import SecretKeySelector
from edgek.api.machinery import fields
from edgek.api.machinery.rules import (
    Findings,
    data_key_problem,
    label_1035_problem,
    subdomain_problem,
)
from edgek.api.podspec.replicated import REPLICAS_MAX
from edgek.api.quantity import Quantity
from edgek.api.sensors import (
    HTTPQueue,
    MetricSensor,
    NATSQueue,
    OpenConnectionsSensor,
    PodMetric,
    QueueDepthSensor,
    RabbitMQQueue,
    RedisQueue,
    RequestRateSensor,
    ResourceSensor,
    ResponseLatencySensor,
    ScheduleSensor,
    Sensor,
)

NAME_BYTES_MAX = 255  # the limit of AMQP for a queue, and of NATS for a stream or a consumer
VHOST_BYTES_MAX = 127  # the limit of AMQP
TEXT_BYTES_MAX = 1024

# RFC 3986's path and query. Nothing in it can end the request line or name another host.
_PATH = re.compile(r"/(?!/)(?:[A-Za-z0-9._~!$&'()*+,;=:@/?\[\]-]|%[0-9A-Fa-f]{2})*")
_POINTER = re.compile(r"(?:/(?:[^~/]|~[01])*)*")  # RFC 6901
_NATS_NAME = re.compile(r"[^\s.*>/\\]+")  # It becomes one token of a subject.
_METRIC_NAME = re.compile(r"[A-Za-z_:][A-Za-z0-9_:]*")
_LABEL_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


def sensor(found: Findings, path: str, sensor: Sensor) -> None:
    """Adds every broken rule of the sensor at `path`, such as spec.sensors[0]."""
    found.exactly_one(path, **fields.values(sensor))
    if sensor.queue_depth:
        _queue_depth(found, f"{path}.queueDepth", sensor.queue_depth)
    if sensor.open_connections:
        _open_connections(found, f"{path}.openConnections", sensor.open_connections)
    if sensor.request_rate:
        _requests(found, f"{path}.requestRate", sensor.request_rate)
        _per_replica(found, f"{path}.requestRate", sensor.request_rate.per_replica)
    if sensor.response_latency:
        _response_latency(found, f"{path}.responseLatency", sensor.response_latency)
    if sensor.metric:
        _metric(found, f"{path}.metric", sensor.metric)
    if sensor.cpu:
        _resource(found, f"{path}.cpu", sensor.cpu)
    if sensor.memory:
        _resource(found, f"{path}.memory", sensor.memory)
    if sensor.schedule:
        _schedule(found, f"{path}.schedule", sensor.schedule)


def _queue_depth(found: Findings, path: str, spec: QueueDepthSensor) -> None:
    sources = {"redis": spec.redis, "rabbitmq": spec.rabbitmq, "nats": spec.nats, "http": spec.http}
    found.exactly_one(path, **sources)
    for name, source in sources.items():
        if source:
            _service(found, f"{path}.{name}", source.service)
            found.port(f"{path}.{name}.port", source.port)
    if spec.redis:
        _redis(found, f"{path}.redis", spec.redis)
    if spec.rabbitmq:
        _rabbitmq(found, f"{path}.rabbitmq", spec.rabbitmq)
    if spec.nats:
        _nats(found, f"{path}.nats", spec.nats)
    if spec.http:
        _http(found, f"{path}.http", spec.http)
    _per_replica(found, path, spec.per_replica)


def _redis(found: Findings, path: str, spec: RedisQueue) -> None:
    found.exactly_one(path, list=spec.list, stream=spec.stream)
    for name, value in (("list", spec.list), ("stream", spec.stream), ("group", spec.group)):
        _text(found, f"{path}.{name}", value)
    if spec.group is not None and spec.stream is None:
        found.forbidden(f"{path}.group", "only a stream has consumer groups", "remove it")
    found.at_least(f"{path}.database", spec.database, 0)
    _login(found, path, spec)


def _rabbitmq(found: Findings, path: str, spec: RabbitMQQueue) -> None:
    _text(found, f"{path}.queue", spec.queue, NAME_BYTES_MAX)
    _text(found, f"{path}.vhost", spec.vhost, VHOST_BYTES_MAX)
    _login(found, path, spec)


def _nats(found: Findings, path: str, spec: NATSQueue) -> None:
    for name, value in (("stream", spec.stream), ("consumer", spec.consumer)):
        _text(found, f"{path}.{name}", value, NAME_BYTES_MAX)
        if value and not _NATS_NAME.fullmatch(value):
            problem = "expected a name without spaces, '.', '*', '>' and slashes"
            found.check(f"{path}.{name}", problem, value)
    _login(found, path, spec)
    _secret(found, f"{path}.token", spec.token)
    if spec.token and spec.password:
        found.bad(path, "expected only one of password, token, got password and token")
    elif spec.password and spec.username is None:
        found.missing(f"{path}.username", "required with a password")


def _http(found: Findings, path: str, spec: HTTPQueue) -> None:
    _url_path(found, f"{path}.path", spec.path)
    if len(spec.field) > TEXT_BYTES_MAX or not _POINTER.fullmatch(spec.field):
        problem = "expected a JSON Pointer such as /pending or /queues/0/length"
        found.check(f"{path}.field", problem, spec.field)
    _secret(found, f"{path}.bearerToken", spec.bearer_token)


def _open_connections(found: Findings, path: str, spec: OpenConnectionsSensor) -> None:
    _service(found, path, spec.service)
    _per_replica(found, path, spec.per_replica)


def _requests(found: Findings, path: str, spec: RequestRateSensor | ResponseLatencySensor) -> None:
    found.exactly_one(path, ingress=spec.ingress, histogram=spec.histogram)
    found.valid(f"{path}.ingress", spec.ingress, subdomain_problem)
    _pod_metric(found, f"{path}.histogram", spec.histogram)
    if spec.histogram and spec.histogram.name.endswith("_bucket"):
        problem = "expected the histogram's name without _bucket"
        found.check(f"{path}.histogram.name", problem, spec.histogram.name)


def _response_latency(found: Findings, path: str, spec: ResponseLatencySensor) -> None:
    _requests(found, path, spec)
    if spec.quantile is not None and not 0 < spec.quantile.value < 1:
        problem = "expected a number between 0 and 1, such as 0.9"
        found.check(f"{path}.quantile", problem, spec.quantile.text)
    if not spec.below.ms:
        found.check(f"{path}.below", "expected a duration of at least 1ms", spec.below.text)


def _metric(found: Findings, path: str, spec: MetricSensor) -> None:
    found.exactly_one(path, gauge=spec.gauge, counter=spec.counter)
    _pod_metric(found, f"{path}.gauge", spec.gauge)
    _pod_metric(found, f"{path}.counter", spec.counter)
    _per_replica(found, path, spec.per_replica)


def _pod_metric(found: Findings, path: str, spec: PodMetric | None) -> None:
    if spec is None:
        return
    if len(spec.name) > TEXT_BYTES_MAX or not _METRIC_NAME.fullmatch(spec.name):
        problem = "expected a metric's name of letters, digits, '_' and ':', with no expression"
        found.check(f"{path}.name", problem, spec.name)
    found.port(f"{path}.port", spec.port)
    _url_path(found, f"{path}.path", spec.path)
    names = [(f"{path}.labels[{n}].name", label.name) for n, label in enumerate(spec.labels)]
    for at, name in names:
        if not _LABEL_NAME.fullmatch(name):
            found.check(at, "expected a label's name of letters, digits and '_'", name)
    found.unique(names, "the label")


def _resource(found: Findings, path: str, spec: ResourceSensor) -> None:
    found.exactly_one(path, utilization=spec.utilization, perReplica=spec.per_replica)
    found.at_least(f"{path}.utilization", spec.utilization, 1)
    _per_replica(found, path, spec.per_replica)


def _schedule(found: Findings, path: str, spec: ScheduleSensor) -> None:
    lines = []
    for name, text in (("start", spec.start), ("end", spec.end)):
        try:
            if "TZ=" in text:
                raise ValueError("the time zone belongs in timeZone")
            if "@every" in text:
                raise ValueError("expected a cron line, because an interval has no fixed times")
            lines.append(schedule.parse(text).line)
        except ValueError as error:
            found.check(f"{path}.{name}", str(error), text)
    if len(lines) == 2 and lines[0] == lines[1]:
        found.check(f"{path}.end", "expected other times than those of start", spec.end)
    try:
        schedule.time_zone(spec.time_zone)
    except ValueError as error:
        found.check(f"{path}.timeZone", str(error), spec.time_zone)
    found.at_least(f"{path}.replicas", spec.replicas, 1, REPLICAS_MAX)


def _service(found: Findings, path: str, name: str) -> None:
    if label_1035_problem(name):
        problem = "expected the name of a Service in the Autoscaler's namespace"
        found.check(f"{path}.service", problem, name)


def _per_replica(found: Findings, path: str, amount: Quantity | None) -> None:
    if amount is not None and amount.value <= 0:
        found.check(f"{path}.perReplica", "expected an amount greater than 0", amount.text)


def _url_path(found: Findings, path: str, text: str | None) -> None:
    if text is not None and (len(text) > TEXT_BYTES_MAX or not _PATH.fullmatch(text)):
        problem = "expected a path such as /stats, with no host and with special characters as %XX"
        found.check(path, problem, text)


def _text(found: Findings, path: str, text: str | None, bytes_max: int = TEXT_BYTES_MAX) -> None:
    if text is not None and not (text.isprintable() and 0 < len(text.encode()) <= bytes_max):
        found.check(path, f"expected 1 to {bytes_max} bytes without control characters", text)


def _login(found: Findings, path: str, spec: RedisQueue | RabbitMQQueue | NATSQueue) -> None:
    _text(found, f"{path}.username", spec.username)
    _secret(found, f"{path}.password", spec.password)
    if spec.username is not None and spec.password is None:
        found.missing(f"{path}.password", "required with a username")


def _secret(found: Findings, path: str, key: SecretKeySelector | None) -> None:
    if key is None:
        return
    found.valid(f"{path}.name", key.name, subdomain_problem)
    found.valid(f"{path}.key", key.key, data_key_problem)
    if key.optional:
        found.forbidden(f"{path}.optional", "a sensor's Secret cannot be optional", "remove it")

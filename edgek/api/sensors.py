"""The sensors of an Autoscaler. Each has its own shape, so no field's type depends on another."""

from __future__ import annotations

from edgek.api.container import SecretKeySelector
from edgek.api.duration import Duration
from edgek.api.quantity import Quantity
from edgek.util.classes import frozen


@frozen(kw_only=True)
class RedisQueue:
    """The length of a Redis list, or the unfinished entries of a stream."""

    service: str  # A Service in the Autoscaler's namespace.
    port: int | None = None  # The Service's port. The default is 6379.
    list: str | None = None  # The key of a list.
    stream: str | None = None  # The key of a stream.
    group: str | None = None  # Counts only what this consumer group has not acknowledged.
    database: int | None = None  # The default is 0.
    username: str | None = None  # An ACL user.
    password: SecretKeySelector | None = None  # The key of a Secret that holds the password.


@frozen(kw_only=True)
class RabbitMQQueue:
    """The messages in a RabbitMQ queue that no consumer has received yet."""

    service: str  # A Service in the Autoscaler's namespace.
    port: int | None = None  # The Service's AMQP port. The default is 5672.
    queue: str  # The name of the queue.
    vhost: str | None = None  # The default is "/".
    username: str | None = None  # The default is guest.
    password: SecretKeySelector | None = None  # The key of a Secret that holds the password.


@frozen(kw_only=True)
class NATSQueue:
    """The messages that a NATS JetStream consumer has not acknowledged."""

    service: str  # A Service in the Autoscaler's namespace.
    port: int | None = None  # The Service's client port. The default is 4222.
    stream: str  # The name of the stream.
    consumer: str | None = None  # Without a consumer, all messages in the stream count.
    username: str | None = None  # A user, who needs a password.
    password: SecretKeySelector | None = None  # The key of a Secret that holds the password.
    token: SecretKeySelector | None = None  # The key of a Secret that holds a token instead.


@frozen(kw_only=True)
class HTTPQueue:
    """A number in a JSON document."""

    service: str  # A Service in the Autoscaler's namespace.
    port: int | None = None  # The Service's port. The default is 80.
    path: str  # The path to GET, such as /stats.json.
    field: str  # A JSON Pointer to the number, such as /pending.
    bearer_token: SecretKeySelector | None = None  # The key of a Secret that holds a token.


@frozen(kw_only=True)
class QueueDepthSensor:
    """Asks for ceil(depth / perReplica) replicas. It needs exactly one source."""

    redis: RedisQueue | None = None  # A list or a stream in Redis.
    rabbitmq: RabbitMQQueue | None = None  # A queue in RabbitMQ.
    nats: NATSQueue | None = None  # A stream or a consumer in NATS JetStream.
    http: HTTPQueue | None = None  # A number in a JSON document.
    per_replica: Quantity  # The number of waiting items for which one replica is enough.


@frozen(kw_only=True)
class OpenConnectionsSensor:
    """Asks for ceil(connections / perReplica) replicas, counting connections on all nodes."""

    service: str  # A Service in the Autoscaler's namespace.
    per_replica: Quantity  # The number of open connections for which one replica is enough.


@frozen(kw_only=True)
class MetricLabel:
    """A label that a series must have."""

    name: str  # The name of the label.
    value: str  # Its exact value.


@frozen(kw_only=True)
class PodMetric:
    """A metric in Prometheus' text format that the target's pods export."""

    name: str  # The name of the metric.
    port: int  # The pods' port.
    path: str | None = None  # The default is /metrics.
    labels: tuple[MetricLabel, ...] = ()  # Only series with all these labels are added up.


@frozen(kw_only=True)
class RequestRateSensor:
    """Asks for ceil(requests per second / perReplica) replicas. It needs exactly one source."""

    ingress: str | None = None  # An Ingress in the Autoscaler's namespace.
    histogram: PodMetric | None = None  # A histogram of seconds, named without _bucket.
    per_replica: Quantity  # The requests per second for which one replica is enough.


@frozen(kw_only=True)
class ResponseLatencySensor:
    """Adds replicas while responses take too long. It needs exactly one source."""

    ingress: str | None = None  # An Ingress in the Autoscaler's namespace.
    histogram: PodMetric | None = None  # A histogram of seconds, named without _bucket.
    quantile: Quantity | None = None  # The share of responses that must be fast; 0.9 by default.
    below: Duration  # The time within which they must be answered.


@frozen(kw_only=True)
class MetricSensor:
    """Asks for ceil(sum over the pods / perReplica) replicas. A counter is read as its rate."""

    gauge: PodMetric | None = None  # A value that rises and falls.
    counter: PodMetric | None = None  # A value that only rises.
    per_replica: Quantity  # The value, or the increase per second, that one replica can handle.


@frozen(kw_only=True)
class ResourceSensor:
    """Keeps the pods' average use at a target. It needs exactly one of the two targets."""

    utilization: int | None = None  # The percentage of the pods' requests.
    per_replica: Quantity | None = None  # An amount, such as 200m or 256Mi.


@frozen(kw_only=True)
class ScheduleSensor:
    """Asks for a number of replicas from each start time until the next end time."""

    start: str  # A cron line.
    end: str  # A cron line.
    time_zone: str | None = None  # Such as Europe/Berlin. The default is UTC.
    replicas: int  # The replicas that it asks for meanwhile.


@frozen(kw_only=True)
class Sensor:
    """One sensor. Exactly one of its fields is set."""

    queue_depth: QueueDepthSensor | None = None  # The work that waits in a queue.
    open_connections: OpenConnectionsSensor | None = None  # The connections to a Service.
    request_rate: RequestRateSensor | None = None  # The requests per second.
    response_latency: ResponseLatencySensor | None = None  # The time that responses take.
    metric: MetricSensor | None = None  # A Prometheus metric of the pods.
    cpu: ResourceSensor | None = None  # The pods' use of the processor.
    memory: ResourceSensor | None = None  # The pods' use of memory.
    schedule: ScheduleSensor | None = None  # A number of replicas at fixed times.

import re

import pytest
import yaml

from edgek.api import codec, sensors_validation
from edgek.api.machinery.rules import Findings
from edgek.api.sensors import Sensor
from edgek.cli import manual

SECRET = "{name: login, key: password}"
MANUAL = manual.text("sensors")
EXAMPLES = [
    sensor
    for block in re.findall(r"```yaml\n(.*?)```", MANUAL, re.DOTALL)
    for sensor in yaml.safe_load(block)["sensors"]
]


def broken(document):
    found = Findings()
    sensors_validation.sensor(found, "s", codec.structure_as(Sensor, document))
    return [error.path for error in found.errors]


def test_the_manual_has_a_valid_example_of_every_sensor():
    assert len({name for example in EXAMPLES for name in example}) == len(Sensor.__attrs_attrs__)
    assert [broken(example) for example in EXAMPLES] == [[]] * len(EXAMPLES)


@pytest.mark.parametrize(
    ("source", "fields", "path"),
    [
        ("redis", "{}", ""),
        ("redis", "{list: a, stream: b}", ""),
        ("redis", "{list: ''}", ".list"),
        ("redis", "{list: a, group: g}", ".group"),
        ("redis", "{list: a, database: -1}", ".database"),
        ("redis", "{list: a, port: 0}", ".port"),
        ("redis", "{list: a, service: redis.other}", ".service"),
        ("redis", "{list: a, username: me}", ".password"),
        ("redis", "{list: a, password: {name: a, key: b, optional: true}}", ".password.optional"),
        ("rabbitmq", f"{{queue: {'ö' * 128}}}", ".queue"),
        ("rabbitmq", f"{{queue: a, vhost: {'v' * 128}}}", ".vhost"),
        ("nats", "{stream: 'a b'}", ".stream"),
        ("nats", "{stream: a, consumer: b.c}", ".consumer"),
        ("nats", f"{{stream: a, password: {SECRET}}}", ".username"),
        ("nats", f"{{stream: a, username: b, password: {SECRET}, token: {SECRET}}}", ""),
        ("http", "{path: /, field: pending}", ".field"),
        ("http", "{path: 'http://other/', field: /a}", ".path"),
        ("http", "{path: //other/, field: /a}", ".path"),
        ("http", "{path: '/a HTTP/1.1', field: /a}", ".path"),
        ("http", r'{path: "/a\r\nHost:other", field: /a}', ".path"),
    ],
)
def test_a_queue_that_is_refused(source, fields, path):
    queue = {source: {"service": "jobs"} | yaml.safe_load(fields), "perReplica": 1}
    assert broken({"queueDepth": queue}) == [f"s.queueDepth.{source}{path}"]


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("{}", ""),
        ("{cpu: {utilization: 1}, memory: {utilization: 1}}", ""),
        ("cpu: {utilization: 50, perReplica: 1}", ".cpu"),
        ("memory: {utilization: 0}", ".memory.utilization"),
        ("openConnections: {service: a, perReplica: 0}", ".openConnections.perReplica"),
        ("requestRate: {perReplica: 1}", ".requestRate"),
        ("responseLatency: {ingress: a, below: 1s, quantile: 90}", ".responseLatency.quantile"),
        ("responseLatency: {ingress: a, below: 0s}", ".responseLatency.below"),
        ("metric: {gauge: {name: sum(a), port: 1}, perReplica: 1}", ".metric.gauge.name"),
        ("metric: {counter: {name: a, port: 1, path: b}, perReplica: 1}", ".metric.counter.path"),
        ("schedule: {start: '@every 1h', end: '@daily', replicas: 1}", ".schedule.start"),
        ("schedule: {start: '0 0 * * *', end: '@daily', replicas: 1}", ".schedule.end"),
        ("schedule: {start: '@daily', end: '0 25 * * *', replicas: 1}", ".schedule.end"),
    ],
)
def test_a_sensor_that_is_refused(text, path):
    assert broken(yaml.safe_load(text)) == [f"s{path}"]

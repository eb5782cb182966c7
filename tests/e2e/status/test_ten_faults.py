"""On three real hosts, faults pile up. Each is one cause, is sent once, and its next step mends it.

`pytest -s` prints the seconds from each fault to its message, and what the operator reads.
"""

import json
import shlex
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from datetime import datetime

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.objects.ingresses import ingress_yaml, key_pair, secret_yaml
from tests.support.polling import until
from tests.support.services.webhook import PATH, RECEIVER, notifier, secret
from tests.unit.status.behaviours.delivered.cases_routes import CHART, policy

NAME = "faults"
WAIT_S = 120
IMAGE = "localhost/edgek-hello:1"
APPLICATION = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec: {terminationGracePeriodSeconds: 0, containers: [{name: app, image: "%s", %s}], %s}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ports: [{port: 80, targetPort: 8080}]}
"""
OTHERS = f"""
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: photos}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Mi}}}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{name: api}}
spec:
  scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: api}}
  minReplicas: 2
  maxReplicas: 3
  metrics:
    - type: Resource
      resource: {{name: memory, target: {{type: AverageValue, averageValue: 1Gi}}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{name: report}}
spec:
  schedule: "0 0 29 2 *"
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          containers: [{{name: app, image: "{IMAGE}", command: [sh, -c, "exit 3"]}}]
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


def applications():
    """The faults of photos and search need their host. That of wiki moves with its pod."""
    stays = "nodeSelector: {kubernetes.io/hostname: node1}"
    node3 = "{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node3]}]}"
    term = f"{{weight: 100, preference: {node3}}}"
    prefers = f"preferredDuringSchedulingIgnoredDuringExecution: [{term}]"
    probe = "exec: {command: [sh, -c, '! test -e /tmp/sick']}, timeoutSeconds: 9"
    special = {
        "photos": (
            "volumeMounts: [{name: data, mountPath: /data}]",
            f"{stays}, volumes: [{{name: data, persistentVolumeClaim: {{claimName: photos}}}}]",
        ),
        "search": (f"readinessProbe: {{{probe}, periodSeconds: 3}}", stays),
        "wiki": ("", f"affinity: {{nodeAffinity: {{{prefers}}}}}"),
    }
    for name in (*special, "api", "web", "worker", "mail", "shop", "chat", "mqtt"):
        yield APPLICATION.replace("NAME", name) % (IMAGE, *special.get(name, ("", "")))
    for name in ("shop", "wiki", "chat"):
        yield ingress_yaml(name, f"{name}.test/ Prefix {name}:80")
    tls = "tls: [{hosts: [web.test], secretName: web}]"
    yield from (certificate(), ingress_yaml("web", "web.test/ Prefix web:80", more=tls), OTHERS)


def certificate(**how):
    return secret_yaml("web", key_pair(names=["web.test"], **how))


def patch(target, spec):
    return f"edgek patch {target} -p {shlex.quote(json.dumps({'spec': spec}))}"


def container(name, **fields):
    containers = [{"name": "app", **fields}]
    return patch(f"deploy/{name}", {"template": {"spec": {"containers": containers}}})


def apply(text):
    return f"echo {shlex.quote(text)} | edgek apply -f -"


def edit(target, expression):
    return f"EDITOR={shlex.quote(f'sed -i {shlex.quote(expression)}')} edgek edit {target}"


def faults():
    """Return the object to be named, the command that breaks it, and the script that mends it.

    In a script, `{0}` is the command of the next step. The rest is what that leaves to a person.
    """
    pem = "".join(f"echo {part} | base64 -d;" for part in key_pair(names=["web.test"]).values())
    return (
        ("Deployment/web",
         container("web", image="localhost/edgek-helo:1", imagePullPolicy="Never"),
         "EDITOR='sed -i s/helo/hello/' {0}"),
        ("Deployment/worker", container("worker", command=["sh", "-c", "echo no queue; exit 1"]),
         "{0} | grep 'no queue' && edgek rollout undo deploy/worker"),
        ("Service/shop", patch("service/shop", {"selector": {"app": "shpo"}}), "{0}"),
        ("Deployment/mail", container("mail", envFrom=[{"secretRef": {"name": "smtp"}}]),
         "{0}"),
        ("Service/wiki", patch("service/wiki", {"ports": [{"port": 80, "targetPort": 8081}]}),
         "{0}"),
        ("Ingress/chat", apply(policy(CHART, "chat", "{matchLabels: {app: chat}}")), "{0}"),
        ("Secret/web", apply(certificate(valid=(1.6e9, time.time() - 60))),
         f"cd $(mktemp -d); ({pem}) >FILE; {{0}} && rm -r $PWD"),
        ("Service/mqtt",
         patch("service/mqtt", {"type": "LoadBalancer", "loadBalancerIP": "192.0.2.200"}), "{0}"),
        ("PersistentVolumeClaim/photos",
         "edgek exec deploy/photos -- dd if=/dev/zero of=/data/film bs=1M count=3",
         "EDITOR='sed -i s/1Mi/9Mi/' {0}"),
        ("CronJob/report", "edgek create job first --from cronjob/report",
         "{0} && " + edit("cronjob/report", "s/exit 3/exit 0/")
         + " && edgek create job second --from cronjob/report"),
        ("Deployment/search", "edgek exec deploy/search -- touch /tmp/sick",
         "{0} && edgek exec deploy/search -- rm /tmp/sick"),
        ("HorizontalPodAutoscaler/api", edit("hpa/api", "s/1Gi/1Ki/"),
         "EDITOR='sed -i s/1Ki/1Gi/' {0}"),
    )  # fmt: skip


def next_step(cause):
    """Return the one next step of a cause, which also says what is true now."""
    advice = cause["advice"]
    step, *others = advice["steps"]
    assert advice["happened"], cause
    assert advice["now"], cause
    assert advice["next"].removesuffix(".") == step["text"].removesuffix("."), cause
    assert len(advice["choices"]) == len(others), cause
    return step


def named(entry):
    return f"{entry['kind']}/{entry['name']}"


def problems(node):
    return [cause for cause in node.json("status")["causes"] if cause["state"] == "Unsettled"]


def alarms(node):
    return sorted(map(named, problems(node)))


def lists_only(node, names):
    def is_so():
        listed = sorted((named(cause), cause["state"]) for cause in node.json("status")["causes"])
        return listed == [(name, "Unsettled") for name in sorted(names)]

    until(is_so, f"{node.name} lists only {sorted(names)}", WAIT_S)


class Receiver(ExitStack):
    def __init__(self, file):
        super().__init__()
        self.file = file
        file.touch()

    def listen_on(self, node):
        argv = ["ip", "netns", "exec", node.netns, sys.executable, "-c", RECEIVER, self.file]
        server = self.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE))
        self.callback(server.kill)
        assert server.stdout.readline()

    def messages(self):
        """A message can arrive twice if its sender dies."""
        whole = map(json.loads, self.file.read_text().split("\n")[:-1])
        return list({message["id"]: message for message in whole}.values())

    def news(self):
        """Return each new cause's object, and the time of its message."""
        return [
            (named(reason), datetime.fromisoformat(message["time"]).timestamp())
            for message in self.messages()
            for reason in message["reasons"]
            if reason["new"]
        ]

    def resolved(self):
        return sorted(named(entry) for message in self.messages() for entry in message["resolved"])


@pytest.fixture
def three():
    with hosts(3, NAME) as nodes:
        yield nodes


@pytest.fixture
def receiver(three, tmp_path):
    with Receiver(tmp_path / "received") as made:
        for node in three:
            made.listen_on(node)
        for doc in (secret(url=f"http://127.0.0.1:8099{PATH}"), notifier()):
            three[0].apply(json.dumps(doc))
        yield made
        for message in made.messages():
            print(f"\n{message['title']}\n{message['text']}")


def test_each_fault_is_one_cause_and_its_next_step_mends_it(three, receiver):
    first, _, last = three
    first.apply("\n---\n".join(applications()))
    first.settled(f"{WAIT_S}s")

    began = {}
    for name, breaks, _ in faults():  # None waits for the message, so some have to share one.
        began[name] = time.time()
        first.run("sh", "-c", breaks)
        until(lambda name=name: name in alarms(first), f"{name} is a cause", WAIT_S)
        assert alarms(first) == sorted(began)
    began[f"Node/{last.name}"] = time.time()
    cluster("kill", last.name, name=NAME)
    lists_only(first, began)
    print(first.edgek("status"))
    until(lambda: dict(receiver.news()).keys() >= began.keys(), "all are sent", WAIT_S)
    assert receiver.resolved() == []
    for name, sent in receiver.news():
        print(f"{sent - began[name]:3.0f} s  {name}")

    assert len(list(map(next_step, problems(first)))) == len(began)
    for reason in (it for message in receiver.messages() for it in message["reasons"]):
        assert "message" not in reason
    assert all("\n  Next: " in message["text"] for message in receiver.messages())
    cluster("restart", last.name, name=NAME)
    receiver.listen_on(last)
    for node in three:  # The return of the host ends no cause but its own.
        lists_only(node, began.keys() - {f"Node/{last.name}"})
    until(receiver.resolved, "the return is sent", WAIT_S)
    assert receiver.resolved() == [f"Node/{last.name}"]

    steps = {named(cause): next_step(cause) for cause in problems(first)}
    for name, _, mends in faults():
        command, host = steps[name]["command"], steps[name]["host"] or first.name
        assert command, steps[name]
        (node,) = (each for each in three if each.name == host)
        node.run("sh", "-c", mends.format(shlex.join(command)))
    for node in three:
        node.edgek("wait", "--settled", f"--timeout={WAIT_S - 10}s")
    until(lambda: receiver.messages()[-1]["state"] == "Resolved", "the end is sent", WAIT_S)
    assert sorted(name for name, _ in receiver.news()) == receiver.resolved() == sorted(began)

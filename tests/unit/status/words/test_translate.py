"""The owner of a Compose project reads of its services and data, with one next step."""

import json
import re
from types import SimpleNamespace

import pytest
from attrs import evolve

from edgek.api.answers.messages import lines
from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient
from edgek.api.core import Node, Service
from edgek.api.kinds.backupschedule import CLEANUP_PROBLEM, BackupSchedule
from edgek.api.kinds.node import DISKS_HAVE_ROOM, PATH, USED_BY, USED_BY_CLAIM, USER
from edgek.api.kinds.pod import FOLDERS_WRITABLE, PORTS_FREE
from edgek.api.kinds.pod_state import AWAITS
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.client.causes import message_lines
from edgek.cluster.store.api import PutStatus
from edgek.controllers.storage import losses
from edgek.host.runtime import pull_advice
from edgek.server.native import insight
from edgek.status.behaviours.registry import summary
from edgek.status.notifications import record
from edgek.status.notifications.decision import Decider, Moment
from edgek.status.notifications.messages import render, text_of
from edgek.status.words.outgoing import for_sending
from edgek.status.words.translate import message_of
from tests.support import command_lines, rewording
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects import storagekit as kit
from tests.support.objects.compose import Result
from tests.support.services.webhook import notifier
from tests.support.storage.offsitekit import backup_schedule

KUBERNETES = re.compile(
    r"\b(pod|deployment|claim|pvc?|rollout|namespace|patch|(?<!edgek )node)s?\b|BackOff",
    re.I,
)
FILE = """
name: default
services:
  SERVICE: {image: "app:1", restart: always, ports: ["8080:80"], volumes: ["rows:/rows"]}
volumes: {rows: {}}
"""


def site(service="my_db"):
    cluster = kit.three_nodes()
    cluster.apply(
        *map(json.dumps, Result(FILE.replace("SERVICE", service), node="n2").docs.values())
    )
    cluster.serve()
    return cluster


def causes(cluster):
    return [c for c in summary(cluster.snapshot, cluster.now).causes if c.state != "Settling"]


def told(cluster):
    (cause,) = causes(cluster)
    message = message_of(cause, cluster.snapshot, cluster.now)
    own_words = "\n".join(lines(message | {"log": []}, with_choices=True))
    assert not KUBERNETES.search(own_words), own_words
    assert message["next"].count("`") <= 2
    assert ", or " not in message["next"]
    rewording.assert_only_sentences_change(cluster.snapshot, cluster.now)
    for step in message["steps"]:
        command_lines.check(step["command"])
    return message


def report(cluster, conditions=(), **container):
    (pod,) = cluster.live()
    statuses = [{"name": pod.spec.containers[0].name, **container}]
    status = {"phase": "Running", "conditions": list(conditions), "containerStatuses": statuses}
    cluster.commit(PutStatus(pod.key, status))
    cluster.settle()


def crash(cluster, output):
    at = times.epoch_to_wire(cluster.now)
    ended = {"exitCode": 1, "startedAt": at, "finishedAt": at, "message": output}
    state = {"waiting": {"reason": "CrashLoopBackOff"}}
    report(cluster, restartCount=3, state=state, lastState={"terminated": ended})


def fill_disk(cluster, claim):
    full = {
        "type": DISKS_HAVE_ROOM,
        "status": "False",
        "message": f"0 B are free on the disk of /data. The largest users: claim {claim} (9 GiB)",
        "facts": {PATH: "/data", USED_BY: USED_BY_CLAIM, USER: claim},
    }
    before = cluster.doc(Node, "n2", "")["status"]["conditions"]
    kit.report(cluster, "n2", conditions=[*before, full])


def test_a_crash_quotes_the_output_as_it_is():
    cluster = site()
    crash(cluster, "the pod has no claim rows; on node n2\x1b[2J")
    assert message_lines({"message": told(cluster)}) == [
        "Service my_db of default keeps crashing: it exited with code 1.",
        r"  | the pod has no claim rows; on node n2\x1b[2J",
        "It has had 3 restarts, and will be started again.",
        "Next: read why it exits: `edgek compose -p default logs my_db`. "
        "`edgek why default` has the other choices.",
    ]
    assert told(cluster)["action"] == "logs"


@pytest.mark.parametrize(
    ("image", "error", "step"),
    [
        ("app:1", "manifest unknown", "correct the image's name in the Compose file, and run"),
        ("app:1", "access is denied", "correct the image's name in the Compose file, and run"),
        ("localhost/app:1", "refused", "correct the image's name in the Compose file, and run"),
        ("app:1", "lookup r.io: connection refused", "on host n2, check that the host can"),
        ("app:1", "lookup r.io: server misbehaving", "on host n2, check that the host can"),
        ("app:1", "toomanyrequests", "wait for the rate limit to end."),
        ("app:1", "unknown authority", "on host n2, add registry_cas"),
    ],
)
def test_the_step_for_a_missing_image_follows_from_the_error(image, error, step):
    cluster = site()
    facts = pull_advice.diagnosis(image, error)
    text = f'Back-off pulling image "{image}": {error} (hint: {pull_advice.hint(image, facts)})'
    waiting = {"reason": "ImagePullBackOff", "message": text, "facts": facts}
    report(cluster, state={"waiting": waiting})
    message = told(cluster)
    assert message["happened"] == "Service my_db of default cannot get the image app:1."
    assert message["log"] == [error]
    assert message["next"].startswith(step)


def test_a_taken_port_is_changed_in_the_file():
    cluster = site()
    text = "port 8080/TCP of n2 is in use by node (hint: publish another port, or stop it)"
    report(cluster, [{"type": PORTS_FREE, "status": "False", "message": text}])
    assert lines(message_of(*causes(cluster), cluster.snapshot, 0), with_choices=True) == [
        "Service my_db of default: port 8080/TCP of n2 is in use by node.",
        "It does not run.",
        "Next: publish another port in the Compose file, and run `edgek compose up -d`.",
        "Other choices:",
        "  - Publish another port, or stop it.",
    ]


def test_a_full_disk_names_the_volume():
    cluster = site()
    fill_disk(cluster, "default/rows")
    assert "the volume rows of default (9 GiB)" in told(cluster)["happened"]
    assert told(cluster)["command"] == "edgek volume du rows"


def test_a_failed_backup_is_repeated_by_protect():
    cluster = site()
    cluster.apply(json.dumps(backup_schedule()))
    schedule = cluster.snapshot.get(BackupSchedule, "", "nightly")
    problem = (
        "claim default/rows on node n2: the repository /mnt/backup is full; "
        "give it more room, or use another (restic: the node is too large)"
    )
    status = {"problems": [problem], "observedGeneration": schedule.metadata.generation}
    cluster.commit(PutStatus(schedule.key, status))
    cluster.settle()
    assert lines(told(cluster) | {"choices": []}) == [
        "The backup to /mnt/backup failed: the volume rows of default on host n2: "
        "the repository /mnt/backup is full.",
        "  | the node is too large",
        "No backup there is complete yet. edgek keeps trying.",
        "Next: give it more room; then back up at once with `edgek protect --to /mnt/backup`.",
    ]


def test_a_lock_after_a_backup_needs_only_patience():
    cluster = site()
    cluster.apply(json.dumps(backup_schedule()))
    schedule = cluster.snapshot.get(BackupSchedule, "", "nightly")
    problem = "the repository /mnt/backup is locked by another restic; wait"
    status = {"problems": [problem], "observedGeneration": schedule.metadata.generation}
    status["facts"] = {CLEANUP_PROBLEM: problem}
    cluster.commit(PutStatus(schedule.key, status))
    cluster.settle()
    happened, _, step = lines(told(cluster))
    assert happened.startswith("The backup to /mnt/backup was made, but the check")
    assert step == "Next: wait. edgek then goes on by itself."


def test_a_namespace_of_plain_manifests_is_not_listed_as_a_project():
    cluster = site()
    fill_disk(cluster, "default/rows")
    keys = ObjectKey("Deployment", "default", "my-db"), ObjectKey("Deployment", "plain", "web")
    message = message_of(evolve(causes(cluster)[0], affects=keys), cluster.snapshot, cluster.now)
    assert message["now"].endswith("This also affects workloads outside Compose.")


def test_a_failover_is_the_next_step_only_with_a_replica():
    cluster = site()
    cluster.away("n2")
    assert told(cluster)["now"] == "It has the data of default."
    assert told(cluster)["next"].startswith("bring it back")
    spec = {"claimName": "rows", "interval": "1m"}
    cluster.apply(kit.manifest("VolumeReplica", "rows", "edgek.dev/v1", spec=spec))
    (volume,) = kit.volumes(cluster)
    copy = {
        "node": "n1",
        "time": times.epoch_to_wire(cluster.now),
        "epoch": volume.epoch(),
    }
    key = ObjectKey("VolumeReplica", "default", "rows")
    cluster.commit(PutStatus(key, {"node": "n1", "copy": copy}))
    assert told(cluster)["command"] == "edgek node failover n2"


@pytest.mark.parametrize("reason", [losses.FAILOVER, losses.EMPTIED])
def test_lost_writes_are_accepted_for_the_project(reason):
    cluster = site()
    loss = losses.Loss("host n3 was lost", 100, 200, "n3", "old", reason=reason)
    cluster.commit(*losses.report(kit.claim(cluster, "rows"), loss))
    message = told(cluster)
    assert "`edgek project dismiss default`" in " ".join([message["next"], *message["choices"]])
    assert (message["action"] == "dismiss") == (reason == losses.FAILOVER)


@pytest.mark.parametrize(
    "text",
    [
        "service node waits for the node",
        "it said 'the pod is gone' and \"its claim rows\"",
        "run `edgek label node n2 a=b`",
        "the pod-data in /srv/pod and the claim.txt need a pod:3",
        "exit code 1: no pods on node n2",
    ],
)
def test_names_and_output_stay(text):
    cluster = site("node")
    crash(cluster, text)
    (cause,) = causes(cluster)
    message = message_of(cause, cluster.snapshot, cluster.now)
    assert message["happened"].startswith("Service node of default keeps crashing")
    assert (message["log"], message["command"]) == ([text], "edgek compose -p default logs node")


def test_a_removed_service_is_named_until_it_has_stopped():
    cluster = site("db")
    cluster.delete(Deployment, "db")
    cluster.settle()
    every = summary(cluster.snapshot, cluster.now).causes
    (message,) = (message_of(c, cluster.snapshot, 0) for c in every if c.key.kind == "Pod")
    assert lines(message) == ["Service db of default is stopping."]


def test_a_failed_migration_points_to_its_log():
    cluster = kit.three_nodes()
    needs = {"init": {"condition": "service_completed_successfully"}}
    file = {"services": {"init": {"image": "a"}, "web": {"image": "a", "depends_on": needs}}}
    docs = Result(json.dumps(file | {"name": "default"})).docs.values()
    cluster.apply(*(json.dumps(doc) for doc in docs if doc["kind"] == "Job"))
    cluster.serve()
    cluster.fail_pod(*cluster.live())
    cluster.advance(5)
    assert told(cluster)["command"] == "edgek compose -p default logs init"


def test_a_hidden_cause_names_only_the_readers_project():
    cluster = site()
    cluster.away("n2")
    context = SimpleNamespace(may=lambda _, key: key.namespace == "default")
    (hidden,) = insight._covered(context, causes(cluster))
    message = message_of(hidden, cluster.snapshot, cluster.now, context.may)
    assert message["next"] == "ask a cluster administrator to run `edgek status`."
    assert "n2" not in str(message)


def test_a_hidden_warning_that_affects_nothing_of_the_reader_is_left_out():
    cluster = site()
    cluster.away("n2")
    context = SimpleNamespace(may=lambda *_: False)
    assert list(insight._covered(context, causes(cluster)))
    warnings = [evolve(cause, state="Warning") for cause in causes(cluster)]
    assert not list(insight._covered(context, warnings))


def test_a_plain_manifest_beside_a_project_keeps_its_words():
    cluster = site()
    cluster.apply(deployment_yaml())
    cluster.settle()
    (cause,) = summary(cluster.snapshot, cluster.now).causes
    assert message_of(cause, cluster.snapshot, cluster.now) is None


def test_a_role_learns_nothing_of_another_projects_folder():
    cluster = site()
    marks = {"edgek.dev/compose-source": "./merger"}
    meta = {"namespace": "bank", "labels": {COMPOSE_PROJECT: "bank"}, "annotations": marks}
    cluster.apply(kit.manifest("Namespace", "bank"), kit.claim_yaml("books", meta))
    fill_disk(cluster, "bank/books")
    (cause,) = causes(cluster)
    cause = evolve(cause, affects=(ObjectKey("PersistentVolumeClaim", "bank", "books"),))

    def read(may):
        return message_of(cause, cluster.snapshot, cluster.now, lambda _, key: may(key))

    assert "./merger" in read(lambda key: True)["happened"]
    partial = read(lambda key: key.namespace != "bank")
    assert partial["projects"] == ["default"]
    assert "merger" not in str(partial)
    assert read(lambda key: key.kind != "Node") is None


def test_a_notification_has_the_message_and_so_has_its_end():
    cluster = site()
    crash(cluster, "FATAL")
    message = told(cluster) | {"log": []}
    cause = for_sending(*causes(cluster), cluster.snapshot, cluster.now)
    spec, decider = structure_lenient(notifier()).spec, Decider("n1", "uid", 0.0)
    decider.see(spec, record.NotifierRecord(), [cause], Moment(0, 0), True)
    sent = json.loads(render(spec, decider.begin()).body)
    assert sent["text"].startswith(f"New:\n- {message['happened']}\n  {message['now']}\n")
    del message["steps"]
    assert (sent["reasons"][0]["reason"], sent["reasons"][0]["message"]) == (cause.reason, message)
    decider.delivered(0)
    stored, decider = record.decode(record.encode(decider.record)), Decider("n3", "uid", 0.0)
    for at in (1000, 2000):
        decider.see(spec, stored, [], Moment(at, at), True)
    assert text_of(decider.begin()).startswith(f"Resolved:\n- {message['happened']}\n")


def test_a_crash_reads_the_same_while_the_next_container_is_created():
    cluster = site()
    at = times.epoch_to_wire(cluster.now)
    last = {"terminated": {"exitCode": 1, "startedAt": at, "finishedAt": at}}
    report(
        cluster, restartCount=3, state={"waiting": {"reason": "ContainerCreating"}}, lastState=last
    )
    assert told(cluster)["happened"].endswith("keeps crashing: it exited with code 1.")


def test_a_service_that_waits_for_the_one_at_fault_is_named():
    services = {
        "db": {"image": "db:1", "healthcheck": {"test": "false"}},
        "web": {"image": "web:1", "depends_on": {"db": {"condition": "service_healthy"}}},
    }
    file = json.dumps({"name": "default", "services": services})
    cluster = kit.three_nodes()
    cluster.apply(*map(json.dumps, Result(file, node="n2").docs.values()))
    cluster.serve()
    at = times.epoch_to_wire(cluster.now)
    states = {
        "db": {"terminated": {"exitCode": 1, "startedAt": at, "finishedAt": at}},
        "web": {"waiting": {"reason": AWAITS}},
    }
    for pod in cluster.live():
        name = pod.spec.containers[0].name
        statuses = [{"name": name, "state": states[name]}]
        cluster.commit(PutStatus(pod.key, {"phase": "Running", "containerStatuses": statuses}))
    cluster.settle()
    assert told(cluster)["now"] == "It does not start again by itself. Service web waits for it."


def test_a_hosts_hint_is_not_split_and_ends_with_the_restart():
    cluster = site()
    hint = "grant it, or mount it read-only; then restart it"
    text = f"container my-db cannot write to /mnt/pool (hint: {hint})"
    closed = {"type": FOLDERS_WRITABLE, "status": "False", "message": text}
    report(cluster, [closed], state={"running": {}})
    message = message_of(*causes(cluster), cluster.snapshot, cluster.now)
    assert message["next"] == f"{hint}: `edgek compose -p default restart my_db`."


def test_a_services_alias_does_not_become_an_option():
    cluster = site("pbank")
    alias = {"edgek.dev/aliases": "-pbank"}
    cluster.edit(Service, "pbank", lambda doc: doc["metadata"].update(annotations=alias))
    crash(cluster, "")
    assert told(cluster)["command"] == "edgek compose -p default logs pbank"

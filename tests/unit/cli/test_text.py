"""What people type: kinds, targets, times, paths, selectors; and what comes back as codes."""

import json
import re

import click
import pytest
from click.testing import CliRunner

from edgek.agent.configload import FIELDS
from edgek.api.files import yamltext
from edgek.cli.containers.exec import exit_code
from edgek.cli.host.agent import agent
from edgek.cli.inspect.conflicts import restoring
from edgek.cli.inspect.wait import parse as parse_wait
from edgek.cli.objects.diff import changes
from edgek.cli.objects.versions.rollout_progress import progress
from edgek.cli.output import formats as output
from edgek.cli.output.live import Live
from edgek.cli.output.status_page import _fencing as fencing
from edgek.cli.output.status_page import lines
from edgek.cli.root import edgek as root
from edgek.cli.root import run
from edgek.cli.verbs import SECTIONS, VERBS, overview
from edgek.client import kinds, targets
from edgek.client.durations import LONGEST_S, seconds
from edgek.client.failure import Failure
from edgek.client.watching import condition_is
from edgek.procedures.manifests.finding import expand
from edgek.util.humanize import ago
from edgek.util.selector_text import selector_text
from tests.support.readers import reader_of


def test_the_shortcut_for_common_kinds_agrees_with_the_registry():
    assert set(kinds.COMMON) < set(kinds.compiled_in())


@pytest.mark.parametrize(
    ("word", "name"),
    [("po", "Pod"), ("Pods", "Pod"), ("deploy", "Deployment"), ("deployments.apps", "Deployment"),
     ("NS", "Namespace"), ("endpointslice", "EndpointSlice"), ("ev", "Event")],
)  # fmt: skip
def test_kinds_by_any_of_their_names(word, name):
    assert kinds.find(word).name == name


def test_an_unknown_kind_names_the_nearest():
    with pytest.raises(Failure, match="did you mean deploy"):
        kinds.find("deplyo")
    with pytest.raises(Failure, match="edgek knows"):
        kinds.find("zzzzz")


@pytest.mark.parametrize(
    ("word", "name"),
    [("podtemplates", "PodTemplate"),
     ("Leases.coordination", "Lease"), ("cs", "ComponentStatus"),
     ("deviceclasses", "DeviceClass"), ("csistoragecapacities", "CSIStorageCapacity")],
)  # fmt: skip
def test_a_kind_that_only_kubernetes_has_is_named_as_such(word, name):
    with pytest.raises(Failure, match=f"^{name} is a Kubernetes kind that edgek does not"):
        kinds.find(word)


def test_paths():
    pod, node = kinds.find("pod"), kinds.find("node")
    assert pod.path("a", "b", "log") == "/api/v1/namespaces/a/pods/b/log"
    assert pod.path() == "/api/v1/pods"
    assert node.path("a", "n1") == "/api/v1/nodes/n1"
    assert kinds.find("deploy").path("a") == "/apis/apps/v1/namespaces/a/deployments"
    assert pod.path("a", "../x y") == "/api/v1/namespaces/a/pods/..%2Fx%20y"


def named(words):
    return [(t.kind.name, t.name) for t in targets.parse(words)]


def test_targets():
    assert named(["pods"]) == [("Pod", "")]
    assert named(["po,svc"]) == [("Pod", ""), ("Service", "")]
    assert named(["all"])[0] == ("Pod", "")
    assert named(["pod", "a", "b"]) == [("Pod", "a"), ("Pod", "b")]
    assert named(["pod/a", "svc/b"]) == [("Pod", "a"), ("Service", "b")]
    assert named(["deploy,svc", "web"]) == [("Deployment", "web"), ("Service", "web")]
    assert str(targets.one(["deploy/web"])) == "deployment.apps/web"


@pytest.mark.parametrize("words", [[], ["pod/a", "b"], ["pod/"], ["/a"], ["pod/a/b"], ["widget"]])
def test_targets_that_say_nothing_clear(words):
    with pytest.raises(Failure):
        targets.parse(words)


def test_one_object_means_one():
    for words in (["pods"], ["pod", "a", "b"], ["pod/a", "pod/b"]):
        with pytest.raises(Failure):
            targets.one(words)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("90", 90),
        ("90s", 90),
        ("1h30m", 5400),
        ("500ms", 0.5),
        ("1.5m", 90),
        ("30d", 30 * 86400),
        ("0s", 0),
        ("99999999d", LONGEST_S),
        ("9" * 20 + "d", LONGEST_S),
    ],
)
def test_times(text, value):
    assert seconds(text) == value


@pytest.mark.parametrize("text", ["", "s", "1x", "-5s", "-5", "-0s", "1h 30m", "m5"])
def test_times_that_are_none(text):
    with pytest.raises(Failure):
        seconds(text)


DOC = {
    "metadata": {"name": "web", "labels": {"a.b/c": "x"}},
    "status": {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}],
    },
    "list": [1, 2, 3],
}


def test_wait_conditions():
    assert parse_wait("condition=Ready")(DOC)
    assert parse_wait("condition=ready=true")(DOC)
    assert not parse_wait("condition=Other")(DOC)
    assert parse_wait("condition=Other=False")(DOC)
    assert parse_wait("jsonpath={.status.phase}=Running")(DOC)
    assert parse_wait("jsonpath={.status.phase}")(DOC)
    assert not parse_wait("jsonpath={.status.phase}=Failed")(DOC)
    assert parse_wait('jsonpath={.status.conditions[?(@.type=="Ready")].status}=True')(DOC)
    assert parse_wait("delete")(None)
    assert not parse_wait("delete")(DOC)
    assert not parse_wait("condition=Ready")(None)
    assert not condition_is({}, "Ready")
    for text in ("", "ready", "condition=", "jsonpath={", "jsonpath={.a b}"):
        with pytest.raises(Failure):
            parse_wait(text)


def test_exit_codes_of_an_exec():
    assert exit_code({"status": "Success"}) == 0
    causes = {"causes": [{"reason": "ExitCode", "message": "7"}]}
    assert exit_code({"status": "Failure", "details": causes}) == 7
    with pytest.raises(Failure, match="no such program"):
        exit_code({"status": "Failure", "message": "no such program (hint: look)"})


@pytest.mark.parametrize(
    ("status", "done", "words"),
    [
        ({"observedGeneration": 1}, False, "to start"),
        ({"observedGeneration": 2, "updatedReplicas": 1, "replicas": 3}, False, "1 of 2"),
        ({"observedGeneration": 2, "updatedReplicas": 2, "replicas": 3}, False, "1 old"),
        (
            {"observedGeneration": 2, "updatedReplicas": 2, "replicas": 2, "availableReplicas": 1},
            False,
            "1 of 2 updated replicas available",
        ),
        (
            {"observedGeneration": 2, "updatedReplicas": 2, "replicas": 2, "availableReplicas": 2},
            True,
            "rolled out",
        ),
    ],
)
def test_how_far_a_rollout_is(status, done, words):
    doc = {"metadata": {"name": "web", "generation": 2}, "spec": {"replicas": 2}, "status": status}
    said = progress(doc)
    assert said[0] is done
    assert words in said[1]


def test_a_rollout_past_its_deadline_fails():
    late = {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}
    doc = {"metadata": {"name": "web", "namespace": "shop"}, "status": {"conditions": [late]}}
    with pytest.raises(Failure, match="progress deadline") as raised:
        progress(doc)
    assert raised.value.hint.endswith(
        "why deploy/web -n shop; undo: edgek rollout undo deploy/web -n shop"
    )


def test_a_diff_leaves_out_what_the_system_says():
    before = {"metadata": {"name": "x", "uid": "1", "resourceVersion": "5"}, "data": {"a": "1"},
              "status": {"phase": "x"}}  # fmt: skip
    after = {"data": {"a": "1"}, "metadata": {"name": "x"}}
    assert changes(before, after, "cm/x") == []
    changed = "".join(changes(before, {**after, "data": {"a": "2"}}, "cm/x"))
    assert "-  a: '1'\n+  a: '2'" in changed
    assert "".join(changes(None, after, "cm/x")).count("+") >= 4


def test_a_diff_tells_that_a_secret_changes_and_not_what_it_says():
    def secret(**data):
        last = {"kubectl.kubernetes.io/last-applied-configuration": str(data)}
        meta = {"name": "x", "annotations": last}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "data": data}

    told = "".join(changes(secret(a="old", b="same"), secret(a="new", b="same"), "secret/x"))
    assert "-  a: '*** (before)'" in told
    assert "+  a: '*** (after)'" in told
    assert not any(value in told for value in ("old", "new", "same"))
    assert "fresh" not in "".join(changes(None, secret(a="fresh"), "secret/x"))


def test_colours_are_for_whole_words():
    assert output.paint("web Running 0") == "web \033[32mRunning\033[0m 0"
    assert output.paint("NotReady") == "\033[31mNotReady\033[0m"
    assert output.paint("pod-Running-x Runnings") == "pod-Running-x Runnings"


def test_documents_in_every_form():
    docs = [{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}}]
    assert output.documents(docs, "name", single=True) == "pod/a\n"
    assert json.loads(output.documents(docs, "json", single=True))["kind"] == "Pod"
    assert json.loads(output.documents(docs, "json", single=False))["kind"] == "List"
    assert output.documents(docs, "yaml", single=True).startswith("apiVersion: v1\nkind: Pod")
    with pytest.raises(Failure):
        output.documents(docs, "xml", single=True)


SAID = {
    "node": "n1", "version": "1", "settled": {"state": "Settling", "reason": "Pod a/b: pulling"},
    "unsettled": [{"kind": "Pod", "namespace": "a", "name": "b", "state": "Settling",
                   "reason": "pulling", "sinceSeconds": 75},
                  {"kind": "Service", "namespace": "a", "name": "c", "state": "Settling",
                   "reason": "no endpoint; Pod a/b: pulling", "sinceSeconds": 1},
                  {"kind": "Service", "namespace": "a", "name": "d", "state": "Settling",
                   "reason": "no endpoint; Pod a/x: crashed", "sinceSeconds": 1}],
    "unsettledCount": 5, "causes": [],
    "store": {"objects": 7, "bytesWrittenToday": 1500, "commitsToday": 2, "mapBytesUsed": 4096},
    "health": {"store": {"ok": True}},
    "runtime": {"ready": True, "version": "4.3.1", "pods": 2, "limitsEnforced": ["cpu"]},
    "network": {"ports": 3, "elements": 9},
    "dns": {"address": "10.42.0.1:5533", "queries": 12, "dropped": 0,
            "forward": {"upstreams": ["192.0.2.1:53"], "asked": 3, "failed": 0}},
    "controllers": {"scheduler": {"reconciles": 4}, "gc": {"reconciles": 1}},
    "filedrop": [{"file": "a.yaml", "objects": 2, "message": ""}],
    "later": {"someThing": 1, "bytesHeld": 2000},
}  # fmt: skip


def test_a_status_says_what_is_well_in_one_line_each():
    text = "\n".join(lines(SAID, every=True, verbose=True))
    for words in (
        "Node:        n1 (edgek 1)", "State:       Settling: 5 objects, listed below\n",
        "Store:       7 objects, 1.5 KiB written today in 2 commits, 4 KiB used",
        "Health:      all checks pass on this host",
        "Runtime:     Podman 4.3.1, 2 pods, cpu limits enforced",
        "Network:     3 Service ports programmed", "Controllers: 2 running, 5 reconciles",
        "DNS:         12 queries; external names are forwarded to 192.0.2.1\n",
        "Filedrop:    1 file applied, 2 objects", "Later:       some thing 1, bytes held 2 KiB",
        "pod/b -n a: pulling (75s)", "service/c -n a: no endpoint; see Pod a/b (1s)",
        "service/d -n a: no endpoint; Pod a/x: crashed (1s)", "and 2 more",
    ):  # fmt: skip
        assert words in text


def test_a_status_says_in_full_what_is_not_well():
    trouble = SAID | {
        "health": {"runtime": {"ok": False, "reason": "Away", "message": "no socket"}},
        "store": {"readOnlyReason": "disk full", "clockBehindS": 3600},
        "runtime": {"message": "no socket", "quarantinedCount": 1, "quarantined": ["Pod a/x"],
                    "foreignContainers": 2},
        "network": {"error": "EPERM", "pending": True, "contested": ["Service a/b waits"],
                    "foreignDrops": ["DOCKER"], "encrypted": 2, "ipv4Only": "its kernel has none",
                    "plain": ["n3 offers no WireGuard"],
                    "shadowed": ["Service a/b takes port 30080/TCP from a program"]},
        "dns": {"queries": 1, "forward": {"upstreams": ["192.0.2.1:53"], "asked": 3, "failed": 2}},
        "controllers": {"gc": {"queue": {"failing": 2, "overflowed": True}, "bugs": 1,
                               "poison": ["Pod a/y"]}},
        "filedrop": [{"file": "a.yaml", "message": "1 deleted", "state": "Applied", "objects": 1},
                     {"file": "b.yaml", "message": "not YAML"},
                     {"file": "c.yaml", "message": "c.yaml:4:8: unknown field"}],
        "api": {"connections": 1, "requests": 2, "refused": 3, "timeouts": 1},
    }  # fmt: skip
    text = "\n".join(lines(trouble))
    for words in (
        "runtime: Away: no socket", "read-only: disk full", "is 3600 s behind",
        "Podman is unavailable: no socket",
        "1 pod quarantined (not in the store): Pod a/x", "2 containers not managed", "EPERM",
        "an update is pending", "Service a/b waits", "DOCKER",
        "2 of 3 forwarded queries got no answer",
        "n3 offers no WireGuard",
        "takes port 30080/TCP", "IPv4 only: its kernel has none",
        "gc: 2 objects failing, queue is full, 1 internal error, see the log, poison: Pod a/y",
        "1 file applied, 1 object\n", "a.yaml: 1 deleted", "b.yaml: not YAML",
        " c.yaml:4:8: unknown field",
        "1 connection, 2 requests, 3 refused, 1 timed out",
    ):  # fmt: skip
        assert words in text
    encrypted = "pods on 2 hosts are encrypted (WireGuard)"
    assert encrypted not in text
    assert encrypted in "\n".join(lines(trouble, verbose=True))


def test_a_status_shows_healthy_parts_and_counters_only_on_request():
    runtime = SAID["runtime"] | {"limitsEnforced": ["cpu", "memory"]}
    well = SAID | {"runtime": runtime, "api": {"requests": 2}, "fencing": {"voters": ["n1"]}}

    def heads(report, **options):
        return [line.partition(":")[0] for line in lines(report, **options)]

    assert heads(well) == ["Node", "State", "Later"]
    assert set(heads(well, verbose=True)) - set(heads(well)) == {
        "Store", "Health", "Runtime", "Network", "DNS", "Controllers", "Filedrop", "API", "Fencing",
    }  # fmt: skip
    assert "Fencing" in heads(well | {"fencing": {"voters": ["n1"], "changing": True}})
    assert "Network" in heads(well | {"network": {"ports": 3, "pending": True}})


def test_a_refused_file_is_not_as_it_was_asked_for():
    reason = "all objects are in their desired state"
    settled = {"settled": {"state": "Settled", "reason": reason}, "unsettledCount": 0}
    files = [{"file": "a.yaml", "message": "1 deleted", "state": "Applied"},
             {"file": "b.yaml", "message": "kept", "state": "Removed"},
             {"file": "", "message": "2 folders", "state": "ManifestFoldersIgnored"}]  # fmt: skip
    assert lines(SAID | settled | {"filedrop": files})[1] == f"State:       Settled: {reason}"
    files.append({"file": "c.yaml", "message": "not YAML", "state": "ManifestInvalid"})
    told = "1 file not applied, listed below"
    assert lines(SAID | settled | {"filedrop": files})[1] == f"State:       Settled: {told}"
    assert lines(SAID | {"filedrop": files})[1].endswith(f"Settling: 5 objects and {told}")
    cause = {"kind": "Node", "namespace": "", "name": SAID["node"], "state": "Unsettled"}
    page = lines(SAID | {"filedrop": files, "causes": [cause | {"reason": "c.yaml is refused"}]})
    assert page[1].endswith("1 problem, listed below")


def test_a_status_gives_no_age_for_a_cause_whose_age_is_unknown():
    cause = {"kind": "Pod", "namespace": "", "name": "a", "state": "Unsettled", "reason": "bad"}
    causes = [cause | {"sinceSeconds": 0}, cause | {"sinceSeconds": 5}]
    page = lines(SAID | {"causes": causes})
    assert {"Unsettled  pod/a: bad", "Unsettled  pod/a: bad (5s)"} <= set(page)


def test_a_status_counts_the_members_that_gossip_has_not_heard_from():
    cluster = {"gossip": {"counts": {"members": 1, "live": 1}}, "members": 3}
    page = "\n".join(lines(SAID | {"cluster": cluster}))
    assert "1 of 3 members live, no other store to compare with" in page


def test_a_status_calls_neither_a_suspect_nor_an_unknown_member_live():
    states = {"a": "alive", "b": "suspect", "c": "unknown", "d": "restarting"}
    cluster = {"gossip": {"counts": {"members": 4, "live": 4}}, "hosts": states, "replication": {}}
    assert "Cluster:     2 of 4 members live, b is suspect" in lines(SAID | {"cluster": cluster})


def test_a_status_calls_no_store_in_sync_that_it_cannot_reach():
    cluster = {
        "gossip": {"counts": {"members": 3, "live": 3}},
        "replication": {"peers": [{"name": "b", "connected": True}, {"name": "c"}]},
    }
    assert "live, no connection to 1 store" in "\n".join(lines(SAID | {"cluster": cluster}))


def test_a_status_says_that_no_nameserver_is_known():
    text = "\n".join(lines(SAID | {"dns": {"queries": 1, "forward": {"upstreams": []}}}))
    assert "DNS:         1 query; only cluster names resolve, because there is no upstream" in text


def test_flags_may_be_written_as_kubectl_has_them():
    from edgek.cli.objects.apply import apply
    from edgek.cli.objects.delete import delete
    from edgek.cli.root import with_plain_flags

    args = ["pod", "--wait=true", "--force=false", "--timeout=5s", "--", "--wait=true"]
    assert with_plain_flags(delete, args) == ["pod", "--wait", "--timeout=5s", "--", "--wait=true"]
    assert with_plain_flags(delete, ["--wait=false"]) == ["--no-wait"]
    assert with_plain_flags(apply, ["--dry-run=server"]) == ["--dry-run"]
    assert with_plain_flags(apply, ["--dry-run=none"]) == []
    assert with_plain_flags(apply, ["-n=a", "-f=b=c"]) == ["-n", "a", "-f", "b=c"]


def test_small_words():
    assert [ago(s) for s in (5, 130, 7500)] == ["5s", "2m", "2h5m"]
    rules = {"matchLabels": {"a": "b"}, "matchExpressions": [
        {"key": "t", "operator": "NotIn", "values": ["x"]},
        {"key": "u", "operator": "DoesNotExist"},
    ]}  # fmt: skip
    assert selector_text(rules) == "a=b,t notin (x),!u"


def test_files_and_directories(tmp_path):
    for name in ("b.yaml", "a.yml", "c.json", "d.txt"):
        (tmp_path / name).write_text("")
    found = [f.rsplit("/", 1)[1] for f in expand(reader_of(tmp_path))]
    assert found == ["a.yml", "b.yaml", "c.json"]
    assert expand(reader_of("-")) == ["-"]
    (tmp_path / "empty").mkdir()
    for files in ([], [str(tmp_path / "empty")]):
        with pytest.raises(Failure):
            expand(reader_of(*files))


@pytest.mark.parametrize("verb", VERBS)
def test_no_help_of_a_verb_under_a_verb_is_cut(verb):
    said = CliRunner().invoke(root.get_command(click.Context(root), verb), ["--help"]).output
    below = said.partition("Commands:\n")[2].partition("Examples:")[0]
    assert not [line for line in below.splitlines() if line.endswith("...")]


def test_the_help_of_the_agent_says_what_each_setting_is_and_its_default():
    said = " ".join(CliRunner().invoke(agent, ["--help"]).output.split())
    assert "2001:db8::200/124. [default: none] --gossip-port" in said
    assert "This is for tests. [default: true] --lease-s" in said
    for name in FIELDS:
        flag = f" --{name.replace('_', '-')} "
        assert re.search(rf"{flag}\S+ [^\[]+ \[default: [^\]]", said), name


@pytest.mark.parametrize(
    ("lost", "number"), [([{"id": "a"}], ""), ([{"id": "a"}, {"id": "b"}], " --number N")]
)
def test_a_conflict_says_the_command_that_restores_it(lost, number):
    row = {"kind": "ConfigMap", "namespace": "a", "name": "x", "register": "labels/k v"}
    assert restoring({**row, "lost": lost}) == (
        f"edgek conflicts --restore configmap/x --register 'labels/k v'{number} -n a"
    )


def test_the_overview_names_every_verb():
    assert all(f"\n  {verb} " in overview() for verb in VERBS)
    assert sum(map(len, SECTIONS.values())) == len(VERBS)


def test_the_first_screen_of_the_overview_is_for_the_owner_of_projects():
    screen = overview().splitlines()[:24]
    verbs = {line.split()[0] for line in screen if line.startswith("  ")} & VERBS.keys()
    assert verbs >= {"adopt", "compose", "status", "update", "project", "protect", "restore"}
    assert len(verbs) == 12
    assert "First steps:" in screen
    assert all(words in "\n".join(screen) for words in ("/etc/edgek", "a lab's jobs", "--to PATH"))


def test_progress_in_a_pipe_is_news_only(capsys):
    live = Live()

    def written(*lines):
        live.show(lines)
        return capsys.readouterr().err.splitlines()

    first = ["Settling  pod/a: waits (0s)", "plain"]
    assert written(*first) == first
    assert written("Settling  pod/a: waits (1s)", "plain") == []
    assert written("Settling  pod/a: runs (0s)") == ["Settling  pod/a: runs (0s)"]
    many = [f"Settling  pod/{n}: waits (0s)" for n in range(9)]
    assert written(*many) == many
    assert written(*many) == []


def test_progress_on_a_terminal_wraps_a_remedy_and_erases_all_of_it(capsys, monkeypatch):
    monkeypatch.setattr("edgek.cli.options.on_terminal", lambda *_: True)
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setenv("LINES", "24")
    live = Live()
    live.show(["", "remedy: correct its name: edgek edit statefulset/redis"])
    assert "edgek edit\n\033[K    statefulset/redis\n" in capsys.readouterr().err
    live.clear()
    assert capsys.readouterr().err == "\033[3F\033[J"


def test_a_witness_says_what_it_does_not_do():
    said = {"node": "n3", "version": "1", "settled": {"state": "Settled"}, "role": "witness",
            "unsettled": [], "unsettledCount": 0, "causes": []}  # fmt: skip
    assert any(
        line.startswith("Role:") and "runs no pods, Services or DNS" in line for line in lines(said)
    )


def test_the_line_about_fencing():
    pods = [
        {"identity": "Pod/default/a", "token": 7, "words": "lease held with fencing token 7"},
        {"identity": "Pod/default/b", "token": None, "words": "granted by 1 of 3 voters"},
    ]
    part = {"voters": ["n1", "n2"], "joining": ["n3"], "changing": True, "fencerUp": False,
            "pods": pods}  # fmt: skip
    assert fencing(part) == [
        "voters n1, n2, changing to n3; leases held for 1 of 2 pods",
        "the fencer does not respond: fenced pods cannot start, and running ones stop",
        "Pod/default/b: granted by 1 of 3 voters",
    ]
    words = "n1 alone grants the leases: … Type: edgek voters set n1 n2 n3"
    alone = fencing({"voters": ["n1"], "advice": words, "pods": pods[:1], "fencerUp": True})
    assert alone == [
        "voters n1; leases held for 1 of 1 pod",
        words,
    ]
    assert fencing({"voters": [], "pods": []}) == ["voters not known yet"]
    assert fencing({"problem": "disk full"}) == ["not running: disk full"]


def test_a_file_without_its_option_is_told_of_it(capsys):
    assert run(["apply", "web.yaml"]) == 2
    assert "(web.yaml). Name files with -f FILE." in capsys.readouterr().err


@pytest.mark.parametrize("text", ["1e-6", "12345e6", "0o17", "-.5", "1.5e3", "0x1f", "on", "1.0"])
def test_text_that_looks_like_a_number_is_read_back_as_text(text):
    assert output.yaml_text(["10.0.0.1", "64Mi", "1.25-alpine"]) == (
        "- 10.0.0.1\n- 64Mi\n- 1.25-alpine\n"
    )
    written = output.yaml_text({"value": text, "number": 1.5, "count": 3})
    ((found, _),) = yamltext.read(written, [])
    assert found == {"value": text, "number": 1.5, "count": 3}
    assert "number: 1.5\ncount: 3\n" in written

"""Words, ages and columns as kubectl's users know them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.registry import KINDS
from edgek.cluster.store.api import Listing, Revision
from edgek.status.behaviours.node import node_state
from edgek.status.behaviours.registry import behaviour_of
from edgek.status.behaviours.service import service_ports
from edgek.status.printers.ages import age, human
from edgek.status.printers.describe import describe
from edgek.status.printers.pod_summary import pod_ready, pod_restarts, pod_status
from edgek.status.printers.tables import selector_text, table
from edgek.status.printers.texttable import Style, TextTable

NOW = 1_800_000_000.0


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0, "0s"), (119, "119s"), (120, "2m"), (125, "2m5s"), (600, "10m"), (10_799, "179m"),
        (3 * 3600, "3h"), (3 * 3600 + 240, "3h4m"), (9 * 3600, "9h"), (86_400 * 2 + 3600, "2d1h"),
        (86_400 * 9, "9d"), (86_400 * 800, "2y70d"), (86_400 * 4000, "10y"), (-60, "<invalid>"),
    ],
)  # fmt: skip
def test_ages(seconds, text):
    assert human(seconds) == text


def test_an_age_without_a_time_is_unknown():
    assert age(None, NOW) == "<unknown>"
    assert age("rubbish", NOW) == "<unknown>"


def pod(status=None, spec=None, **meta):
    return {
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "a", **meta},
        "spec": {"containers": [{"name": "c"}], **(spec or {})}, "status": status or {},
    }  # fmt: skip


def one(state, **more):
    return {"containerStatuses": [{"name": "c", "state": state, **more}], **more.pop("status", {})}


FAILED_AT_FIRST = {
    "phase": "Failed",
    "initContainerStatuses": [
        {"name": "i", "state": {"terminated": {"exitCode": 1, "reason": "Error"}}}
    ],
    **one({"waiting": {"reason": "ContainerCreating"}}),
}


@pytest.mark.parametrize(
    ("doc", "text"),
    [
        (pod(), "Pending"),
        (pod({"phase": "Running"}), "Running"),
        (pod({"phase": "Running"}, deletionTimestamp="2026-01-01T00:00:00Z"), "Terminating"),
        (pod({"phase": "Failed", "reason": "Evicted"}), "Evicted"),
        (pod(one({"waiting": {"reason": "CrashLoopBackOff"}})), "CrashLoopBackOff"),
        (pod(one({"terminated": {"exitCode": 3}})), "ExitCode:3"),
        (pod(one({"terminated": {"signal": 9, "exitCode": 137}})), "Signal:9"),
        (pod(one({"terminated": {"reason": "Error", "exitCode": 1}})), "Error"),
        (
            pod(
                {"phase": "Pending", "initContainerStatuses": [{"name": "i", "state": {}}]},
                {"initContainers": [{"name": "i"}, {"name": "j"}]},
            ),
            "Init:0/2",
        ),
        (
            pod({
                "phase": "Pending",
                "initContainerStatuses": [
                    {"name": "i", "state": {"terminated": {"exitCode": 0}}},
                    {"name": "j", "state": {"waiting": {"reason": "ErrImagePull"}}},
                ],
            }),
            "Init:ErrImagePull",
        ),
        (pod(FAILED_AT_FIRST), "Init:Error"),
        (
            pod({
                "phase": "Running",
                "conditions": [{"type": "Initialized", "status": "True"}],
                "initContainerStatuses": [{"name": "again", "state": {"running": {}}}],
            }),
            "Running",
        ),
    ],
)  # fmt: skip
def test_one_word_for_a_pod(doc, text):
    assert pod_status(doc) == text


def test_ready_and_restarts():
    status = {
        "containerStatuses": [
            {"name": "a", "ready": True, "restartCount": 2,
             "lastState": {"terminated": {"finishedAt": "2027-01-15T07:55:00Z"}}},
            {"name": "b", "ready": False, "restartCount": 1},
        ]
    }  # fmt: skip
    doc = pod(status, {"containers": [{"name": "a"}, {"name": "b"}]})
    assert pod_ready(doc) == "1/2"
    assert pod_restarts(doc, NOW) == "3 (5m ago)"
    assert pod_restarts(pod(), NOW) == "0"


def test_a_sidecar_counts_among_the_containers_and_not_as_work_to_be_done():
    spec = {"initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}]}
    done = {"name": "i", "ready": True, "state": {"terminated": {"exitCode": 0}}}
    sidecar = {"name": "s", "ready": True, "started": True, "state": {"running": {}}}
    waiting = {"name": "c", "ready": False, "state": {"waiting": {"reason": "ContainerCreating"}}}
    status = {"initContainerStatuses": [done, sidecar], "containerStatuses": [waiting]}
    doc = pod({"phase": "Pending", **status}, spec)
    assert (pod_ready(doc), pod_status(doc)) == ("1/2", "ContainerCreating")


def test_nodes_services_and_selectors():
    ready = {"status": {"conditions": [{"type": "Ready", "status": "True"}]}, "spec": {}}
    assert node_state(ready) == "Ready"
    assert node_state({**ready, "spec": {"unschedulable": True}}) == "Ready,SchedulingDisabled"
    assert node_state({"spec": {}}) == "Unknown"
    ports = [{"port": 80}, {"port": 53, "protocol": "UDP", "nodePort": 30053}]
    assert service_ports({"spec": {"ports": ports}}) == "80/TCP,53:30053/UDP"
    assert selector_text({"b": "2", "a": "1"}) == "a=1,b=2"
    rules = [
        {"key": "t", "operator": "In", "values": ["x", "y"]},
        {"key": "u", "operator": "Exists"},
    ]
    assert (
        selector_text({"matchLabels": {"a": "1"}, "matchExpressions": rules}) == "a=1,t in (x,y),u"
    )
    assert selector_text({}) == "<none>"


@pytest.mark.parametrize("kind", KINDS.kinds, ids=lambda k: k.name)
def test_the_barest_object_of_each_kind_has_a_row_and_a_description(kind):
    doc = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": "x"}}
    if kind.namespaced:
        doc["metadata"]["namespace"] = "a"
    made = table(behaviour_of(kind).columns, [doc], NOW)
    assert len(made["rows"][0]["cells"]) == len(made["columnDefinitions"])

    class Nothing:
        def list(self, kind, namespace=""):
            return Listing(Revision(1), ())

    assert describe(kind, behaviour_of(kind).describe, doc, Nothing(), NOW).startswith("Name:")


def test_a_service_of_two_families_shows_both_addresses_when_looked_at_closely():
    kind, both = KINDS.get("Service"), ["10.43.0.7", "fd00::a2b:7"]
    spec = {"clusterIP": both[0], "clusterIPs": both, "ipFamilies": ["IPv4", "IPv6"],
            "ipFamilyPolicy": "PreferDualStack", "ports": [{"port": 80}]}  # fmt: skip
    doc = {"metadata": {"name": "web", "namespace": "a"}, "spec": spec}
    assert both[1] not in TextTable(kind, behaviour_of(kind).columns, Style()).render([doc], NOW)
    assert ",".join(both) in TextTable(kind, behaviour_of(kind).columns, Style(wide=True)).render(
        [doc], NOW
    )

    class Slices:
        def list(self, kind, namespace=""):
            labels = {"kubernetes.io/service-name": "web"}
            made = {"metadata": {"name": "s", "labels": labels}, "ports": [{"port": 8080}]}
            docs = ({**made, "endpoints": [{"addresses": [ip]}]} for ip in ("10.42.0.2", "fd00::2"))
            return Listing(Revision(1), tuple(docs) if kind == "EndpointSlice" else ())

    text = " ".join(describe(kind, behaviour_of(kind).describe, doc, Slices(), NOW).split())
    for part in ("IP Family Policy: PreferDualStack", "IP Families: IPv4,IPv6", f"IP: {both[0]}",
                 f"IPs: {','.join(both)}", "Endpoints: 10.42.0.2:8080,[fd00::2]:8080"):  # fmt: skip
        assert part in text


def test_text_tables_align_and_keep_their_widths():
    kind = KINDS.get("ConfigMap")
    text = TextTable(kind, behaviour_of(kind).columns, Style())
    doc = {"metadata": {"name": "a-long-name"}, "data": {"x": ""}}
    first = text.render([doc], NOW).splitlines()
    assert first[0].index("DATA") == first[1].index("1")
    short = {"metadata": {"name": "b"}, "data": {}}
    (second,) = text.render([short], NOW).splitlines()
    assert second.index("0") == first[1].index("1")
    assert text.render([], NOW) == ""


@given(st.text(max_size=30))
def test_a_message_cannot_move_the_cursor(message):
    doc = {"metadata": {"name": "e", "namespace": "a"}, "message": message}
    text = TextTable(
        KINDS.get("Event"), behaviour_of(KINDS.get("Event")).columns, Style(headers=False)
    ).render([doc], NOW)
    assert text.count("\n") == 1
    assert "\x1b" not in text
    assert "\r" not in text

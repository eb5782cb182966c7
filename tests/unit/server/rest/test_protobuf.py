"""The protobuf decoder. tests/reference/test_protobuf.py sends every kind to a server."""

from contextlib import suppress
from graphlib import TopologicalSorter

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.errors import BadRequest, TooLarge, Unsupported
from edgek.server.rest import protobuf
from edgek.util.limits import DEPTH_MAX
from tests.support.server.protobuf import encode, envelope, field, varint

MESSAGES, KINDS = protobuf.table()["messages"], protobuf.table()["kinds"]
# `kubectl create deployment web --image=a --replicas=2`, recorded
DEPLOYMENT = (
    b'k8s\0\n\x15\n\x07apps/v1\x12\nDeployment\x12\xa3\x01\n\x1f\n\x03web\x12\0\x1a\0"\0*\x002\0'
    b"8\0B\0Z\n\n\x03app\x12\x03web\x12r\x08\x02\x12\x0c\n\n\n\x03app\x12\x03web\x1aX\n\x1c\n\0\x12\0"
    b'\x1a\0"\0*\x002\x008\0B\0Z\n\n\x03app\x12\x03web\x128\x12\x1a\n\x01a\x12\x01a*\0B\0j\0r\0'
    b"\x80\x01\0\x88\x01\0\x90\x01\0\xa2\x01\0\x1a\x002\0B\0J\0R\0X\0`\0h\0\x82\x01\0\x8a\x01\0\x9a"
    b'\x01\0\xc2\x01\0"\x02\n\0(\x008\0\x1a\x0c\x08\0\x10\0\x18\0 \0(\x008\0\x1a\0"\0'
)


def test_empty_fields_are_left_out():
    labels = {"app": "web"}
    assert protobuf.read(DEPLOYMENT) == {
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "labels": labels},
        "spec": {"replicas": 2, "selector": {"matchLabels": labels},
                 "template": {"metadata": {"labels": labels},
                              "spec": {"containers": [{"name": "a", "image": "a"}]}}},
    }  # fmt: skip


def read(kind, message, version="v1"):
    doc = protobuf.read(envelope(version, kind, message))
    assert (doc.pop("apiVersion"), doc.pop("kind")) == (version, kind)
    return doc


def test_an_empty_selector_is_kept():
    """To a PodDisruptionBudget it means every pod, and none at all no pod."""
    budget = read("PodDisruptionBudget", field(2, field(2, b"")), "policy/v1")
    assert budget == {"spec": {"selector": {}}}
    assert read("PodDisruptionBudget", field(2, b""), "policy/v1") == {}


def test_delete_options_may_have_any_version():
    assert read("DeleteOptions", field(1, 0), "apps/v1") == {"gracePeriodSeconds": 0}


def test_a_message_that_is_sent_twice_is_merged():
    parts = (field(1, "a") + field(2, "b"), field(1, "c"), b"")
    sent = b"".join(field(1, part) for part in parts)
    assert read("ConfigMap", sent) == {"metadata": {"name": "c", "generateName": "b"}}


def test_numbers_may_be_packed():
    groups = field(4, varint(300) + varint(0)) + field(4, -1)
    spec = read("Pod", field(2, field(14, groups)))["spec"]
    assert spec == {"securityContext": {"supplementalGroups": [300, 0, -1]}}


@pytest.mark.parametrize("value", [1, "text", b"\0", field(1, field(2, 1))])
def test_an_unknown_field_that_is_set_is_kept(value):
    assert read("ConfigMap", field(1, field(99, value))) == {
        "metadata": {"protobuf field 99": True}
    }


@pytest.mark.parametrize("value", [0, "", field(1, "") + field(2, field(1, 0))])
def test_an_unknown_field_that_is_zero_is_not_set(value):
    assert read("ConfigMap", field(99, value)) == {}


def test_depth_is_bounded():
    inner = field(1, 0)
    for _ in range(5000):
        inner = field(9, inner)
    assert read("ConfigMap", inner) == {"protobuf field 9": True}
    depths = {}
    contains = {name: {of for _, _, of in fields.values()} for name, fields in MESSAGES.items()}
    for name in TopologicalSorter(contains).static_order():  # It raises for a cycle.
        depths[name] = 1 + max((depths[of] for of in contains.get(name, ())), default=0)
    assert max(depths.values()) < DEPTH_MAX


@pytest.mark.parametrize(
    "message",
    [
        field(2, field(2, b"") * 101),
        field(99, field(1, 0) * 101),
        field(2, field(14, field(4, bytes(101)))),
        field(1, field(17, field(7, field(1, str([0] * 60)))) * 2),
    ],
    ids=["list", "unknown", "packed", "JSON"],
)
def test_all_fields_count_towards_the_limit(message, monkeypatch):
    read("Pod", message)
    monkeypatch.setattr(protobuf, "FIELDS_MAX", 100)
    with pytest.raises(TooLarge, match="more than 100 fields"):
        read("Pod", message)


@pytest.mark.parametrize(
    ("message", "error"),
    [
        (field(2, field(2, field(1, b"\xff"))), "at spec.containers.name: text is not UTF-8"),
        (field(2, field(4, "x")), "at spec.terminationGracePeriodSeconds: expected a number"),
        (field(1, 7), "at metadata: expected text or a message"),
        (field(1, field(8, field(1, 2**62))), "at metadata.creationTimestamp: expected a time"),
        (field(1, field(17, field(7, field(1, "{")))), "managedFields.fieldsV1: not JSON"),
        (field(1, "name")[:-1], "a field is cut off"),
        (b"\x08" + b"\x80" * 11, "a number has no end"),
    ],
)
def test_an_error_names_its_place(message, error):
    with pytest.raises(BadRequest, match=error):
        read("Pod", message)


def test_other_kinds_are_refused():
    with pytest.raises(Unsupported, match="'Autoscaler'"):
        read("Autoscaler", b"", "edgek.dev/v1")


def test_an_update_keeps_what_protobuf_cannot_express():
    def pod(mounts, **spec):
        spec["containers"] = [{"name": "c", "volumeMounts": mounts}]
        return {"apiVersion": "v1", "kind": "Pod", "spec": spec}

    first, second, other = ({"name": n, "mountPath": p} for n, p in ("va", "vb", "wc"))
    zero = {"readOnly": False}
    old = pod([first | zero, second | {"readOnly": True}], newer=[1], hostUsers=False, hostname="h")
    updated = protobuf.read(encode(pod([other, first, second])), old)
    assert updated == pod([other, first | zero, second], newer=[1])


def is_read_or_refused(body):
    with suppress(BadRequest, TooLarge, Unsupported):
        doc = protobuf.read(body, protobuf.read(DEPLOYMENT))
        assert orjson.loads(orjson.dumps(doc)) == doc


@given(st.binary(max_size=60), st.integers(0, len(DEPLOYMENT)), st.integers(0, 40))
def test_any_bytes_are_read_or_refused(noise, at, cut):
    for body in (noise, protobuf.MAGIC + noise, DEPLOYMENT[:at] + noise + DEPLOYMENT[at + cut :]):
        is_read_or_refused(body)


def noisy(name, rng):
    """Returns a message with real field numbers, in which a few values have the wrong type."""
    known, out = MESSAGES.get(name, {}), b""
    for number in rng.choices([*known, 1, 2], k=rng.randrange(4)):
        _, form, of = known.get(number, ("", "", rng.choice(["int", "string"])))
        if of in ("int", "bool") or rng.random() < 0.02:
            value = rng.choice([0, 1, -1, 2**31, 2**63])
        elif of in ("string", "bytes"):
            value = rng.choice(["", "a", "0", "[]", "é"])
        else:
            value = noisy(of, rng)
        out += field(number, field(1, "key") + field(2, value) if form == "map" else value)
    return out


@given(st.randoms(use_true_random=True))
def test_any_fields_are_read_or_refused(rng):
    for kind, name in rng.sample(sorted(KINDS.items()), 5):
        version, _, kind = kind.rpartition(" ")
        is_read_or_refused(envelope(version, kind, noisy(name, rng)))

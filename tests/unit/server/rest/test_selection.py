"""What a watch event means to a selection; tokens; media types; delete options; Status words."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Event, EventType, Revision
from edgek.errors import BadRequest, FieldError, Invalid, TooManyRequests, Unsupported
from edgek.server import statuses
from edgek.server.http.messages import Query, Request
from edgek.server.http.negotiate import Wanted, wanted
from edgek.server.rest.bodies import read_body
from edgek.server.rest.selection import Selection, continue_token, read_token
from edgek.server.rest.write import DeleteOptions, grace_of
from edgek.server.routes import ApiRoute

KEY = ObjectKey("Pod", "a", "x")
OUT = {"metadata": {"name": "x", "labels": {}}}
IN = {"metadata": {"name": "x", "labels": {"app": "web"}}}


def selection(query, namespace="a"):
    return Selection.of(ApiRoute("list", KINDS.get("Pod"), namespace), Query.parse(query))


def event(type_, doc, prev):
    return Event(Revision(1), type_, KEY, doc, prev)


@pytest.mark.parametrize(
    ("type_", "doc", "prev", "told"),
    [
        (EventType.ADDED, IN, None, "ADDED"),
        (EventType.ADDED, OUT, None, None),
        (EventType.MODIFIED, IN, IN, "MODIFIED"),
        (EventType.MODIFIED, IN, OUT, "ADDED"),
        (EventType.MODIFIED, OUT, IN, "DELETED"),
        (EventType.MODIFIED, OUT, OUT, None),
        (EventType.MODIFIED, IN, None, "MODIFIED"),
        (EventType.MODIFIED, OUT, None, "DELETED"),  # rather once too often
        (EventType.DELETED, IN, IN, "DELETED"),
        (EventType.DELETED, OUT, IN, "DELETED"),
        (EventType.DELETED, OUT, OUT, None),
    ],
)
def test_transitions_in_and_out_of_a_selection(type_, doc, prev, told):
    found = selection("labelSelector=app%3Dweb").translate(event(type_, doc, prev))
    assert (found and found[0]) == told


def test_a_watch_by_name_takes_no_change_of_another_object_for_a_deletion():
    replayed = event(EventType.MODIFIED, IN, None)
    assert selection("fieldSelector=metadata.name%3Dy").translate(replayed) is None
    assert selection("fieldSelector=metadata.name%3Dx").translate(replayed) == ("MODIFIED", IN)


def test_other_namespaces_are_not_told():
    assert selection("", "b").translate(event(EventType.ADDED, IN, None)) is None
    assert selection("", "").translate(event(EventType.ADDED, IN, None)) == ("ADDED", IN)


def test_a_field_selector_gives_the_name_and_the_namespace():
    found = selection("fieldSelector=metadata.name%3Dx,metadata.namespace%3Da", "")
    assert (found.name, found.namespace) == ("x", "a")
    with pytest.raises(BadRequest):
        selection("fieldSelector=spec.nope%3Dx")
    with pytest.raises(BadRequest):
        selection("labelSelector=a%20in")


def test_tokens_come_back_and_rubbish_does_not():
    token = continue_token(77, KEY)
    assert read_token(token, "Pod") == (77, KEY)
    for text in ("", "x", "AAAA", "W10=", "x" * 5000, continue_token(1, KEY)[:-6]):
        with pytest.raises(BadRequest):
            read_token(text, "Pod")


@given(st.text(max_size=60))
def test_any_query_is_read_or_refused(text):
    with suppress(BadRequest):
        query = Query.parse(text)
        query.flag("watch")
        query.integer("limit")


def test_a_query_has_a_limit():
    with pytest.raises(BadRequest):
        Query.parse("&".join(f"a{n}=1" for n in range(300)))
    with pytest.raises(BadRequest):
        Query.parse("limit=99999999999999999999").integer("limit")


@pytest.mark.parametrize(
    ("accept", "want"),
    [
        ("", ""),
        ("*/*", ""),
        ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", "Table"),
        ("application/json;as=Table;v=v9;g=meta.k8s.io,application/json", ""),
        ("application/vnd.kubernetes.protobuf,application/json", ""),
        ("application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "PartialObjectMetadata"),
        ("text/plain;as=Table", "Text"),
        ("application/cbor", ""),
    ],
)
def test_what_the_client_would_like(accept, want):
    assert wanted(Request("GET", "/", headers={"accept": accept})).shape == want
    table = {"accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
    none = Request("GET", "/", Query.parse("includeObject=None"), table)
    assert wanted(none) == Wanted("Table", "None")


async def test_bodies_of_unknown_types_are_refused():
    for kind in ("text/plain", "application/x-www-form-urlencoded", "application/cbor"):
        with pytest.raises(Unsupported):
            await read_body(Request("POST", "/", headers={"content-type": kind}, body=b"{}"))
    text = Request("POST", "/", headers={"content-type": "application/yaml"}, body=b"a: [1]")
    assert await read_body(text) == {"a": [1]}


@pytest.mark.parametrize(
    ("spec", "status", "asked", "grace"),
    [
        ({}, {}, None, 0),
        ({"nodeName": "n"}, {}, None, 30),
        ({"nodeName": "n", "terminationGracePeriodSeconds": 5}, {}, None, 5),
        ({"nodeName": "n", "terminationGracePeriodSeconds": 0}, {}, None, 0),
        ({"nodeName": "n"}, {"phase": "Succeeded"}, None, 0),
        ({"nodeName": "n"}, {"phase": "Succeeded", "reason": "Stopped"}, None, 30),  # It may run.
        ({"nodeName": "n"}, {"phase": "Running"}, 2, 2),
        ({"nodeName": "n"}, {"phase": "Running"}, 0, 0),
        ({}, {}, 60, 0),
    ],
)
def test_grace_of_a_deleted_pod(spec, status, asked, grace):
    assert grace_of({"kind": "Pod", "spec": spec, "status": status}, asked) == grace
    assert grace_of({"kind": "Secret", "spec": spec, "status": status}, asked) == 0


def options(body=b"", query=""):
    return DeleteOptions.of(Request("DELETE", "/", Query.parse(query), body=body))


async def test_delete_options_come_from_body_or_query():
    assert await options(query="gracePeriodSeconds=3&propagationPolicy=Orphan") == DeleteOptions(
        3, "Orphan"
    )
    assert (await options(b'{"gracePeriodSeconds":0}')).grace_s == 0
    assert (await options(b'{"orphanDependents":true}')).propagation == "Orphan"
    assert (await options(b'{"preconditions":{"resourceVersion":"7"}}')).expected == 7
    for bad in (b"[]", b'{"gracePeriodSeconds":-1}', b'{"gracePeriodSeconds":"1"}',
                b'{"preconditions":[]}', b'{"propagationPolicy":"x"}', b"{"):  # fmt: skip
        with pytest.raises(BadRequest):
            await options(bad)


def test_a_status_tells_all_causes_up_to_a_limit():
    errors = tuple(FieldError(f"spec.f{n}", "wrong", "try x") for n in range(150))
    said = statuses.of_error(Invalid("x", errors), KINDS.get("Deployment"), "web")
    assert said["code"] == 422
    assert said["message"].startswith('Deployment.apps "web" is invalid: [spec.f0: wrong (try x)')
    assert "and 50 more" in said["message"]
    assert said["details"]["kind"] == "Deployment"
    assert len(said["details"]["causes"]) == 100
    assert said["details"]["causes"][0] == {
        "reason": "FieldValueInvalid", "message": "wrong (try x)", "field": "spec.f0",
    }  # fmt: skip


def test_what_may_be_retried_says_when():
    reply = statuses.reply(statuses.of_error(TooManyRequests("write: queue is full")))
    assert reply.status == 429
    assert ("retry-after", "1") in reply.headers

"""Whatever a client sends, it gets an answer below 500: no body is a bug of ours, and one that is
refused has changed nothing."""

import orjson
import trio
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Create
from edgek.config import Config
from edgek.server import app
from edgek.server.context import Context
from edgek.server.http.messages import Query, Reply, Request
from tests.conftest import EXAMPLES
from tests.fakes.store import MemoryStore
from tests.support.server.serverkit import FakePodIO

POD = {
    "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "x", "namespace": "default"},
    "spec": {"containers": [{"name": "c", "image": "x"}]},
}  # fmt: skip
DEPLOYMENT = {
    "apiVersion": "apps/v1", "kind": "Deployment",
    "metadata": {"name": "x", "namespace": "default"},
    "spec": {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD["spec"]},
    },
}  # fmt: skip
WORDS = st.sampled_from([
    "apiVersion", "kind", "metadata", "name", "namespace", "labels", "annotations", "finalizers",
    "uid", "resourceVersion", "generateName", "ownerReferences", "spec", "status", "replicas",
    "selector", "matchLabels", "template", "containers", "image", "items", "dryRun", "data", "type",
    "op", "path", "value", "add", "remove", "replace", "/metadata/labels", "/spec", "$patch",
    "$setElementOrder/containers", "$retainKeys", "preconditions", "gracePeriodSeconds",
    "propagationPolicy", "deleteOptions", "v1", "Pod", "apps/v1", "Deployment", "x", "",
])  # fmt: skip
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**70), 2**70).filter(lambda n: abs(n) < 2**63)
    | WORDS | st.text(max_size=8) | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(WORDS, inner, max_size=5),
    max_leaves=25,
)  # fmt: skip
ROOT = "/api/v1/namespaces/default/pods"
APPS = "/apis/apps/v1/namespaces/default/deployments"
TARGETS = st.sampled_from([
    ("POST", ROOT), ("PUT", f"{ROOT}/x"), ("PUT", f"{ROOT}/x/status"), ("DELETE", f"{ROOT}/x"),
    ("DELETE", ROOT), ("POST", f"{ROOT}/x/eviction"),
    ("PATCH", f"{ROOT}/x"), ("PATCH", f"{APPS}/x"),
    ("PATCH", f"{APPS}/x/status"), ("PUT", f"{APPS}/x/scale"), ("PATCH", f"{APPS}/x/scale"),
    ("POST", "/apis/edgek.dev/v1/apply"), ("POST", APPS), ("POST", "/api/v1/namespaces"),
    ("PATCH", f"{APPS}/new"), ("POST", "/api/v1/namespaces/default/events"),
])  # fmt: skip
KINDS_OF_PATCH = st.sampled_from([
    "application/merge-patch+json", "application/strategic-merge-patch+json",
    "application/json-patch+json", "application/apply-patch+yaml", "application/json",
])  # fmt: skip


def grafted(base, value, where):
    """`base` with a value put at one of its own places."""
    doc = orjson.loads(orjson.dumps(base))
    at = doc
    *steps, last = where
    for step in steps:
        at = at[step]
    at[last] = value
    return doc


PLACES = st.sampled_from([
    ("metadata",), ("spec",), ("status",), ("metadata", "name"), ("metadata", "labels"),
    ("metadata", "annotations"), ("metadata", "finalizers"), ("metadata", "ownerReferences"),
    ("metadata", "resourceVersion"), ("metadata", "uid"), ("metadata", "generateName"),
    ("metadata", "namespace"), ("kind",), ("apiVersion",), ("extra",),
])  # fmt: skip
BODIES = st.one_of(
    VALUES,
    st.builds(grafted, st.sampled_from([POD, DEPLOYMENT]), VALUES, PLACES),
    st.builds(lambda inner: {"items": inner}, st.lists(VALUES, max_size=3)),
    st.builds(
        lambda value, place: {"items": [grafted(DEPLOYMENT, value, place)]}, VALUES, PLACES
    ),
    st.builds(lambda v: {"spec": v}, VALUES),
    st.builds(lambda v: {"metadata": v}, VALUES),
    st.builds(lambda o, p, v: [{"op": o, "path": p, "value": v}], WORDS, WORDS, VALUES),
)  # fmt: skip


async def asked(request):
    store, cache = MemoryStore(), Cache()
    for doc in (POD, DEPLOYMENT):
        await store.commit([Create(ObjectKey(doc["kind"], "default", "x"), doc)])
    async with trio.open_nursery() as nursery:
        await nursery.start(cache.run, store)
        context = Context(Config(node_name="n"), store, cache, FakePodIO(), dict)
        before = store.revision
        answer = await app.handle(context, request)
        await trio.testing.wait_all_tasks_blocked()
        assert cache.statistics().poison_count == 0, cache.statistics().poison
        if isinstance(answer, Reply) and answer.status >= 400:
            assert store.revision == before, answer.body
        nursery.cancel_scope.cancel()
    return answer


@settings(max_examples=2 * EXAMPLES, suppress_health_check=[HealthCheck.too_slow])
@given(TARGETS, BODIES, KINDS_OF_PATCH, st.booleans())
@example(("POST", ROOT), {"metadata": {"namespace": True}}, "", False)
@example(("POST", f"{ROOT}/x/eviction"), {"deleteOptions": True}, "", False)
@example(("PUT", f"{ROOT}/x"), {"metadata": {"namespace": 1, "name": 1}}, "", False)
def test_no_body_is_a_bug_and_none_poisons_the_cache(target, body, kind, dry):
    method, path = target
    query = "fieldManager=f&dryRun=All" if dry else "fieldManager=f"
    headers = {"content-type": kind if method == "PATCH" else "application/json"}
    request = Request(method, path, Query.parse(query), headers, orjson.dumps(body))
    answer = trio.run(asked, request)
    assert isinstance(answer, Reply)
    assert answer.status < 500, (answer.body, body)


QUERIES = st.lists(
    st.tuples(
        st.sampled_from([
            "labelSelector", "fieldSelector", "limit", "continue", "resourceVersion", "watch",
            "timeoutSeconds", "dryRun", "gracePeriodSeconds", "container", "tailLines",
            "sinceTime", "includeObject", "command", "stdin", "stdout",
        ]),
        st.text(max_size=12) | st.sampled_from(["1", "true", "a=b", "metadata.name=x", "a in (b)"]),
    ),
    max_size=5,
)  # fmt: skip
READS = st.sampled_from([
    ROOT, f"{ROOT}/x", f"{ROOT}/x/log", f"{ROOT}/x/exec", f"{APPS}/x/scale", "/apis/apps/v1",
    "/openapi/v3", "/apis/edgek.dev/v1/why/pods/default/x",
    "/apis/edgek.dev/v1/describe/deploy/default/x", "/apis/edgek.dev/v1/status",
])  # fmt: skip


@settings(suppress_health_check=[HealthCheck.too_slow])
@given(READS, QUERIES, st.sampled_from(["", "application/json;as=Table;v=v1;g=meta.k8s.io",
                                        "text/plain;as=Table"]))  # fmt: skip
def test_no_query_is_a_bug(path, pairs, accept):
    request = Request("GET", path, Query(tuple(pairs)), {"accept": accept})
    answer = trio.run(asked, request)
    if isinstance(answer, Reply):
        assert answer.status < 500, answer.body

"""Paths to routes, and back from registry rows to discovery."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.registry import KINDS
from edgek.errors import NotFound
from edgek.server import routes
from edgek.server.http.messages import Request
from edgek.server.rest import discovery
from edgek.server.routes import MethodNotAllowed


def route(method, path):
    r = routes.parse(method, path)
    return r.verb, r.kind.name if r.kind else "", r.namespace, r.name, r.subresource


@pytest.mark.parametrize(
    ("method", "path", "want"),
    [
        ("GET", "/api/v1/pods", ("list", "Pod", "", "", "")),
        ("GET", "/api/v1/namespaces/a/pods", ("list", "Pod", "a", "", "")),
        ("HEAD", "/api/v1/namespaces/a/pods/b", ("get", "Pod", "a", "b", "")),
        ("POST", "/api/v1/namespaces/a/pods", ("create", "Pod", "a", "", "")),
        ("DELETE", "/api/v1/namespaces/a/pods", ("deletecollection", "Pod", "a", "", "")),
        ("PUT", "/api/v1/namespaces/a/pods/b/status", ("replace", "Pod", "a", "b", "status")),
        ("GET", "/api/v1/namespaces/a/pods/b/log", ("log", "Pod", "a", "b", "log")),
        ("POST", "/api/v1/namespaces/a/pods/b/exec", ("exec", "Pod", "a", "b", "exec")),
        ("GET", "/api/v1/namespaces", ("list", "Namespace", "", "", "")),
        ("GET", "/api/v1/namespaces/a", ("get", "Namespace", "", "a", "")),
        ("PATCH", "/api/v1/namespaces/a/status", ("patch", "Namespace", "", "a", "status")),
        ("GET", "/api/v1/nodes/n1", ("get", "Node", "", "n1", "")),
        (
            "PATCH",
            "/apis/apps/v1/namespaces/a/deployments/b/scale",
            ("patch", "Deployment", "a", "b", "scale"),
        ),
        ("GET", "/apis/apps/v1/replicasets", ("list", "ReplicaSet", "", "", "")),
        ("GET", "/api/v1/namespaces/a%2Fb/pods/c%20d", ("get", "Pod", "a/b", "c d", "")),
    ],
)
def test_resource_paths(method, path, want):
    assert route(method, path) == want


@pytest.mark.parametrize(
    "path",
    [
        "/", "//", "/api/v1/pods/web",
        "/apis/apps/v1/pods", "/apis/apps/v2/deployments",
        "/api/v1/namespaces/a/nodes", "/api/v1/namespaces/a/pods/b/scale", "/metrics",
        "/api/v1/namespaces/a/configmaps/b/status", "/api/v1/namespaces//pods",
        "/apis/edgek.dev/v1/frobnicate", "/a/b/c/d/e/f/g/h/i/j/k/l/m/n",
    ],
)  # fmt: skip
def test_paths_that_lead_nowhere(path):
    with pytest.raises(NotFound):
        discovery.page(routes.parse("GET", path), Request("GET", path))


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("PUT", "/api/v1/namespaces/a/pods"),
        ("POST", "/api/v1/pods"),
        ("POST", "/api/v1/namespaces/a/pods/b"),
        ("DELETE", "/api/v1/namespaces/a/pods/b/status"),
        ("POST", "/api/v1/namespaces/a/pods/b/log"),
        ("GET", "/apis/edgek.dev/v1/apply"),
        ("BREW", "/version"),
    ],
)
def test_wrong_verbs(method, path):
    with pytest.raises(MethodNotAllowed):
        routes.parse(method, path)


@given(st.text(alphabet="/apisv1nmecod%2F.-", max_size=60), st.sampled_from(["GET", "POST", "X"]))
def test_any_path_is_a_route_or_an_error_of_ours(path, method):
    with suppress(NotFound, MethodNotAllowed):
        routes.parse(method, path)


def test_discovery_names_every_kind_once_with_its_subresources():
    legacy = {}
    for group, version in (("", "v1"), *discovery.groups()):
        for row in discovery.resources(group, version)["resources"]:
            legacy[(group, version, row["name"])] = row
    for kind in KINDS.kinds:
        row = legacy[(kind.group, kind.version, kind.plural)]
        assert row["kind"] == kind.name
        assert row["namespaced"] is kind.namespaced
        assert ((kind.group, kind.version, f"{kind.plural}/scale") in legacy) is kind.scale
        assert ((kind.group, kind.version, f"{kind.plural}/status") in legacy) is kind.status


def test_every_discovered_resource_has_a_route():
    for group, version in (("", "v1"), *discovery.groups()):
        root = f"/apis/{group}/{version}" if group else f"/api/{version}"
        for row in discovery.resources(group, version)["resources"]:
            name, _, sub = row["name"].partition("/")
            space = "/namespaces/a" if row["namespaced"] else ""
            path = f"{root}{space}/{name}" + (f"/x/{sub}" if sub else "")
            method = {("create",): "POST", ("update",): "PUT"}.get(tuple(row["verbs"]), "GET")
            route = routes.parse(method, path)
            found = route.kind.plural if route.kind else (route.rest or [f"{route.verb}s"])[-1]
            assert found == name


def test_aggregated_discovery_says_the_same():
    accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json"
    answer = discovery.page(
        routes.parse("GET", "/apis"), Request("GET", "/apis", headers={"accept": accept})
    )
    assert answer.content_type.endswith("as=APIGroupDiscoveryList")
    assert b'"deployments"' in answer.body
    plain = discovery.page(routes.parse("GET", "/apis"), Request("GET", "/apis"))
    assert b'"APIGroupList"' in plain.body


def test_openapi_announces_kinds_and_field_validation():
    index = discovery.page(routes.parse("GET", "/openapi/v3"), Request("GET", "/openapi/v3"))
    assert b"apis/apps/v1" in index.body
    answer = discovery.page(
        routes.parse("GET", "/openapi/v3/apis/apps/v1"), Request("GET", "/openapi/v3/apis/apps/v1")
    )
    assert b"x-kubernetes-group-version-kind" in answer.body
    assert b"fieldValidation" in answer.body

"""A one-off pod is valid, has what its service has, and is never taken for that service."""

import json

from edgek.api import manifest
from edgek.api.podspec import hooks, options
from edgek.projects.compose import one_off
from edgek.projects.compose.draft import SERVICE
from tests.support.objects.compose import Result

FILE = """
services:
  web:
    image: web
    command: serve
    user: "5"
    init: true
    ports: ["8080:80"]
    depends_on: [db]
    environment: {PASSWORD: stated, MODE: a}
    volumes: ["data:/data"]
    post_start: [{command: warm, user: root}]
  web-helper: {image: helper, network_mode: "service:web", init: true}
  db: {image: db, networks: [inner]}
networks: {inner: {internal: true}}
volumes: {data: {}}
"""


def make(service="web", **changes):
    request = one_off.OneOffRequest(service=service, name="once", id="1f", **changes)
    made = one_off.make(request, list(Result(FILE).docs.values()))
    for doc in (made.pod, *made.owned):
        manifest.load(json.dumps(doc).encode(), "run.json")
    return made


def test_it_has_the_options_of_its_service_but_not_its_names_or_ports():
    pod = make(argv=["$(MODE)"]).pod
    (container,) = pod["spec"]["containers"]
    annotations = pod["metadata"]["annotations"]
    assert "web" not in (pod["metadata"]["labels"][SERVICE], container["name"])
    assert (container["args"], container["ports"]) == (["$$(MODE)"], [])
    assert annotations[options.INIT] == "web-run"
    assert annotations[options.DEPENDS_ON] == "web-run:db=started"
    assert list(hooks.parse(annotations)) == ["web-run/postStart"]


def test_variables_are_only_in_its_own_secret():
    made = make(variables={"MODE": "hunter2"})
    assert [doc["stringData"] for doc in made.owned] == [{"PASSWORD": "stated", "MODE": "hunter2"}]
    assert "hunter2" not in str(made.pod)
    assert "web-env" not in str(made.pod)


def test_an_internal_network_confines_it_too():
    made = make("db")
    (policy,) = made.owned
    assert policy["spec"]["policyTypes"] == ["Egress"]
    assert policy["spec"]["podSelector"]["matchLabels"] == {SERVICE: "db.1f"}
    assert made.pod["metadata"]["labels"][SERVICE] == "db.1f"


def test_flags_replace_what_the_service_has():
    mount = one_off.Mount(source={"emptyDir": {}}, target="/data/")
    pod = make(entrypoint=["sh"], user="www", mounts=[mount], no_deps=True).pod
    (container,) = pod["spec"]["containers"]
    assert (container["command"], container.get("args")) == (["sh"], None)
    assert "runAsUser" not in container["securityContext"]
    assert [mount["name"] for mount in container["volumeMounts"]] == ["run-1f-0"]
    assert options.DEPENDS_ON not in pod["metadata"]["annotations"]

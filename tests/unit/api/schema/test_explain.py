"""What edgek says of its own types: explanations, the editors' schema, the table of fields."""

import re
from functools import cache

import pytest
from jsonschema import Draft7Validator

from edgek.api.files import jsontext, yamltext
from edgek.api.machinery import fields
from edgek.api.machinery.places import TextError
from edgek.api.registry import KINDS
from edgek.api.schema.explain import explain, says
from edgek.api.schema.facts import Fact, held, of_classes, of_type, types_in
from edgek.api.schema.jsonschema import manifest_schema
from edgek.errors import NotFound
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "manifests"


def fact(path):
    kind, *wires, last = path.split(".")
    cls, steps = KINDS.find(kind).cls, ()
    for wire in wires:
        steps = (*steps, fields.by_wire(cls)[wire])
        cls = held(steps[-1].type)
    return of_type(KINDS.find(kind).cls, steps, cls).get(last)


def test_choices_and_defaults_are_what_the_rules_and_defaults_do():
    assert fact("svc.spec.type").choices[:2] == ("ClusterIP", "NodePort")
    assert fact("svc.spec.type").default == "ClusterIP"
    assert fact("svc.spec.ports.targetPort") is None, "it follows from port"
    assert fact("po.spec.containers.imagePullPolicy").default is None, "it follows from the image"
    assert fact("po.spec.restartPolicy").choices == ("Always", "OnFailure", "Never")
    assert fact("deploy.spec.template.spec.restartPolicy").choices == ("Always",)
    assert fact("deploy.spec.replicas") == Fact((), 1)
    assert fact("deploy.spec.strategy.rollingUpdate.maxSurge").default == "25%"
    assert fact("po.spec.volumes.secret.defaultMode").default == 0o644
    assert of_classes()["PodSpec", "restartPolicy"].choices == ("Always", "OnFailure", "Never")


def test_a_field_and_a_kind_are_explained():
    text = explain("deploy.spec.template.spec.containers.ports")
    assert text.startswith("KIND:       Deployment\nVERSION:    apps/v1\n\nFIELD: ports <[]")
    assert "  containerPort <integer> -required-\n" in text
    assert re.search(r"  protocol <string>\n    Protocol for port.\n    enum: TCP, UDP.*\n"
                     r"    default: TCP\n", text)  # fmt: skip
    assert "spec <PodSpec>" in explain("pods")
    tree = explain("pod", recursive=True)
    assert "\n    containers <[]Container>\n      name <string> -required-\n" in tree
    assert "default: Always" in explain("pod.spec.restartPolicy")


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("pds", 'did you mean "pods"'),
        ("pod.spce", 'did you mean "spec"'),
        ("pod.spec.hostIPC", "does not implement yet: pods cannot share"),
        ("tcproute", "does not implement yet"),
        ("pod.spec.nodeName.x", "nodeName is a string: it has no fields"),
    ],
)
def test_what_is_not_there_is_told_with_what_was_meant(path, words):
    with pytest.raises(NotFound) as caught:
        explain(path)
    assert words in str(caught.value)


def test_every_field_has_words():
    classes = {cls for kind in KINDS.kinds for _, cls in types_in(kind.cls)}
    silent = [f"{c.__name__}.{f.wire}" for c in classes for f in fields.table(c) if not says(c, f)]
    assert silent == [], "say in a comment beside the field what it is for"


@cache
def schema():
    return Draft7Validator(manifest_schema())


# what only `edgek validate` sees
BEYOND = {"duplicates.yaml": "keys and objects that are there twice"}


def documents(file):
    """As editors read them (YAML 1.2: `yes` is a word). Raises TextError."""
    read = jsontext.read if file.suffix == ".json" else yamltext.read
    return [doc for doc, _ in read(file.read_text(), [])]


def test_the_schema_is_one():
    Draft7Validator.check_schema(manifest_schema())
    one = Draft7Validator(manifest_schema(KINDS.find("svc")))
    assert list(one.iter_errors({"kind": "Service"}))
    assert not list(
        one.iter_errors({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"}})
    )


@pytest.mark.parametrize("file", sorted((FIXTURES / "good").iterdir()), ids=lambda f: f.name)
def test_the_schema_takes_what_is_good(file):
    for doc in documents(file):
        assert [e.message for e in schema().iter_errors(doc)] == []


@pytest.mark.parametrize("file", sorted((FIXTURES / "bad").glob("*[nl]")), ids=lambda f: f.name)
def test_the_schema_refuses_what_is_bad(file):
    try:
        docs = documents(file)
    except TextError:
        return  # no editor gets as far as the schema
    wrong = any(list(schema().iter_errors(doc)) for doc in docs)
    assert wrong is (file.name not in BEYOND)


def test_the_schema_points_at_the_mistake():
    (doc,) = documents(FIXTURES / "bad" / "fields.yaml")
    errors = schema().iter_errors(doc)
    told = "\n".join(f"{'.'.join(map(str, e.absolute_path))}: {e.message}" for e in errors)
    for words in (
        "metadata: Additional properties are not allowed ('lables' was unexpected)",
        "spec.replicas: '3' is not of type 'integer'",
        "restartPolicy: 'always' is not one of",
        "('imagee' was unexpected)",
        "securityContext.procMount: 'Unmasked' is not one of",
        "memory: 'lots' does not match",
        "containers.1: 'name' is a required property",
    ):
        assert words in told

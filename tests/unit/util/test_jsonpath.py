"""kubectl's template language, as people write it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.util import jsonpath
from edgek.util.jsonpath import PathError, Template

DOC = {
    "metadata": {"name": "web", "labels": {"a.b/c": "x", "tier": "front"}},
    "status": {
        "phase": "Running",
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "Other", "status": "False"}],
    },
    "list": [1, 2, 3],
    "ports": [{"port": 80, "name": "http"}, {"port": 443}],
}
PODS = {"items": [
    {"metadata": {"name": "a"}, "status": {"podIP": "10.0.0.1", "phase": "Running"}},
    {"metadata": {"name": "b"}, "status": {"phase": "Pending"}},
]}  # fmt: skip


@pytest.mark.parametrize(
    ("path", "found"),
    [
        ("{.status.phase}", ["Running"]),
        (".status.phase", ["Running"]),
        ("status.phase", ["Running"]),
        ("{$.metadata.name}", ["web"]),
        ("{@.metadata.name}", ["web"]),
        ("{.list[0]}", [1]),
        ("{.list[-1]}", [3]),
        ("{.list[*]}", [1, 2, 3]),
        ("{.list[1:]}", [2, 3]),
        ("{.list[0:3:2]}", [1, 3]),
        ("{.list[0,2]}", [1, 3]),
        ("{.list[9]}", []),
        ("{.list[-9]}", []),
        ("{.nope.deeper}", []),
        ("{.metadata.labels['a.b/c']}", ["x"]),
        (r"{.metadata.labels['a\.b/c']}", ["x"]),
        (r"{.metadata.labels.a\.b/c}", ["x"]),
        ("{.metadata.labels.*}", ["x", "front"]),
        ("{['metadata.name', 'status.phase']}", ["web", "Running"]),
        ("{..port}", [80, 443]),
        ('{.status.conditions[?(@.type=="Ready")].status}', ["True"]),
        ("{.status.conditions[?(@.type!='Ready')].type}", ["Other"]),
        ("{.status.conditions[?(@.type == Ready)].type}", ["Ready"]),
        ("{.status.conditions[*].type}", ["Ready", "Other"]),
        ("{.ports[?(@.name)].port}", [80]),
        ("{.ports[?(@.port>80)].port}", [443]),
        ("{.ports[?(@.port<=443)].port}", [80, 443]),
        ('{.ports[?(@.port=="80")].name}', ["http"]),
        ("{.ports[?(@.name!='x')].port}", [80]),
    ],
)
def test_paths(path, found):
    assert jsonpath.follow(jsonpath.parse(path), DOC) == found


@pytest.mark.parametrize(
    "path",
    ["{.a b}", "{.a[}", "{.a[x]}", "{.a['b]}", "{.a[1:2:0]}", "{.a[?(@.b=~'c')]}", "{...a..b..c}",
     "{.a.}x", "{.a"],
)  # fmt: skip
def test_paths_that_cannot_be_read(path):
    with pytest.raises(PathError):
        jsonpath.parse(path)


@pytest.mark.parametrize(
    ("template", "text"),
    [
        ('{.items[*].metadata.name}{"\\n"}', "a b\n"),
        ("{.items[*].status.podIP}", "10.0.0.1"),
        (
            '{range .items[*]}{.metadata.name}{"\\t"}{.status.podIP}{"\\n"}{end}',
            "a\t10.0.0.1\nb\t\n",
        ),
        ("{range .items[*]}{@.metadata.name}, {end}!", "a, b, !"),
        ('{.items[?(@.status.phase=="Running")].metadata.name}', "a"),
        ("{.items[0].metadata}", '{"name":"a"}'),
        ("{'{é}'} name: {.items[1].metadata.name}", "{é} name: b"),
        ("{range .items[*]}{range .metadata.*}<{.}>{end}{end}", "<a><b>"),
        (".items[0].metadata.name", "a"),
        ("no braces", "no braces"),
    ],
)
def test_templates(template, text):
    assert Template(template).render(PODS) == text


@pytest.mark.parametrize(
    "template", ["{.a", "{range .a}{.b}", "{.a}{end}", "{range .a}{range .b}{end}", "{'a}"]
)
def test_templates_that_cannot_be_read(template):
    with pytest.raises(PathError):
        Template(template)


@given(st.text(alphabet=".[]{}()*?@$'\"\\,:0123 ab=<>-", max_size=30))
def test_any_template_is_read_or_refused(text):
    try:
        found = Template(text).render(DOC)
    except PathError:
        return
    assert isinstance(found, str)

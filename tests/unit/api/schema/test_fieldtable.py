"""docs/fields.md is true, and no official field is taken for a misspelling."""

import re

import pytest

from edgek.api.container import Container
from edgek.api.machinery import fields, unsupported
from edgek.api.registry import KINDS
from edgek.api.schema.explain import explain
from edgek.api.schema.facts import types_in
from edgek.api.schema.reference import load
from edgek.errors import NotFound
from scripts.lib import fieldtable
from tests.support.paths import ROOT

TABLE = ROOT / "edgek" / "docs" / "fields.md"


def refused_fields():
    return dict(
        re.findall(r"^- \*\*(\w+):\*\* (.*)", fieldtable.render().replace("\n  ", " "), re.M)
    )


def test_every_official_field_is_typed_or_refused_with_a_reason():
    rows = (*fieldtable._kinds(), *fieldtable._refused())
    assert [(of, name) for of, name, why in rows if not why] == [], (
        "give them a reason: see edgek/api/machinery/unsupported.py"
    )


def test_the_table_is_up_to_date():
    same = TABLE.read_text() == fieldtable.render()
    assert same, "run scripts/fields, and commit edgek/docs/fields.md"


def test_the_page_has_the_ignored_values_and_explain_has_the_reason():
    assert "volumeDevices (`[]`)" in refused_fields()["Container"]
    with pytest.raises(NotFound) as refusal:
        explain("pod.spec.containers.volumeDevices")
    assert unsupported.reasons(Container)["volumeDevices"] in refusal.value.message


def test_the_page_lists_exactly_the_official_fields_that_are_not_typed():
    rows = [(of, re.sub(r" \(.*?\)", "", names)) for of, names in refused_fields().items()]
    listed = {(of, name) for of, names in rows for name in names.split(", ")}
    classes = {cls for kind in KINDS.kinds for _, cls in types_in(kind.cls)}
    official = {c: load().types[c.__name__].fields for c in classes if c.__name__ in load().types}
    lacking = {(c.__name__, n) for c in official for n in official[c].keys() - fields.wire_names(c)}
    assert listed == lacking
    assert ("Container", "image") not in listed


def test_each_official_kind_is_named_once_and_in_its_section():
    _, supported, refused, _, _ = fieldtable.render().split("\n## ")
    served = supported.split("\n\n")[1].replace("\n", " ").rstrip(".").split(", ")
    requests, lacking = (
        ", ".join(re.findall(r"^\| (.*?) \|", part, re.M)[1:]).split(", ")
        for part in (supported, refused)
    )
    assert served == [name for name in load().kinds if KINDS.get(name)]
    assert sorted(requests) == sorted(unsupported.REQUESTS)
    expected = {*load().kinds, *unsupported.KINDS} - {"APIGroupDiscovery", "Scale", "Status"}
    assert sorted(served + requests + lacking) == sorted(expected | set(requests))

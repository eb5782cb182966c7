"""A gate lives for one release: nothing in edgek asks for a level that every member has."""

import ast
import re

import pytest

from edgek.api import levels
from edgek.api.registry import KINDS
from tests.support.paths import ROOT

OLD = range(2, levels.LEVEL_MIN + 1)  # Level 1 stands for "no level".
# A name, a key or a call whose value is a feature level.
A_LEVEL = re.compile(r"(\b|_)(level|LEVEL)\b|featureLevel|\b(advertised|recorded|common|needed)\(")
# These keep out what is older than the previous release.
MAY_NAME_THE_MINIMUM = {
    "agent/peers/levels.py",
    "agent/peers/newcomer.py",
    "api/levels.py",
    "cluster/store/core.py",
    "procedures/hosts/node_upgrade.py",
}


def is_old(node):
    return isinstance(node, ast.Constant) and type(node.value) is int and node.value in OLD


def is_level(node):
    return bool(A_LEVEL.search(ast.unparse(node)))


def is_gate(node):
    match node:
        case ast.Assign(targets=[target], value=value) | ast.AnnAssign(target=target, value=value):
            return is_old(value) and is_level(target)
        case ast.keyword(arg="level", value=value):
            return is_old(value)
        case ast.Call(func=function, args=[first, *_]) if is_old(first):
            return ast.unparse(function).endswith("lacking")
        case ast.Compare(left=left, comparators=others):
            return any(map(is_old, (left, *others))) and is_level(node)
    return False


def gates(source):
    return [node.lineno for node in ast.walk(ast.parse(source)) if is_gate(node)]


@pytest.mark.parametrize(
    "line",
    [
        "LEVEL = {}",
        "FOLDERS_LEVEL: int = {}",
        "Kind(Job, level={})",
        "levels.lacking({}, members)",
        "peer.level >= {}",
        "{} > member.get('featureLevel', 1)",
        "levels.advertised(annotations) < {}",
    ],
)
def test_a_gate_is_found_unless_it_is_newer_than_the_previous_release(line):
    assert gates(line.format(levels.LEVEL_MIN)) == [1]
    assert gates(line.format(levels.LEVEL)) == []


def test_no_kind_and_no_table_has_an_old_level():
    tables = [{kind.name: kind.level for kind in KINDS.kinds if kind.level > 1}]
    tables += [levels.POD_FIELDS, levels.TEMPLATE_FIELDS]
    tables += [*levels.KIND_FIELDS.values(), *levels.ANNOTATIONS.values()]
    assert [name for table in tables for name in table if table[name] <= levels.LEVEL_MIN] == []


def test_no_code_asks_for_an_old_level():
    found = []
    for path in sorted((ROOT / "edgek").rglob("*.py")):
        name, source = str(path.relative_to(ROOT / "edgek")), path.read_text()
        if "level" in source.lower():
            found += [f"{name}:{line}" for line in gates(source)]
        if "LEVEL_MIN" in source and name not in MAY_NAME_THE_MINIMUM:
            found += [f"{name}:{line}" for line in uses_of_the_minimum(source)]
    assert found == []


def uses_of_the_minimum(source):
    names = (
        node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Name | ast.Attribute)
    )
    return [node.lineno for node in names if ast.unparse(node).endswith("LEVEL_MIN")]

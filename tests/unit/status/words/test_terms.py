"""States that last a moment are seldom seen on real hosts, so their texts are read from source."""

import ast
from pathlib import Path

from edgek.status.behaviours import backends
from edgek.status.words.terms import _PHRASES, Terms
from tests.site.wording import KUBERNETES_WORD


def test_a_service_that_is_settling_is_told_without_words_of_kubernetes():
    reasons = []
    for node in ast.walk(ast.parse(Path(backends.__file__).read_text())):
        match node:
            case ast.Call(args=[ast.Name("SETTLING"), ast.Constant(reason), *_]):
                reasons.append(reason)
            case ast.Call(func=ast.Name("_because"), args=[ast.Constant(reason), *_]):
                reasons.append(reason)
    assert "its endpoints are being updated" in reasons
    told = map(Terms(_PHRASES).reworded, reasons)
    assert list(filter(KUBERNETES_WORD.search, told)) == []

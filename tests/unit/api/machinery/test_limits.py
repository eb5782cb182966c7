"""How many values a document holds, told before and after it is read."""

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.decoding.decode import admit
from edgek.api.machinery.rules import MARKS_MAX
from edgek.errors import Invalid
from edgek.util.limits import DEPTH_MAX, VALUES_MAX, excess, is_over
from tests.support.objects.apikit import obj, one_refusal

TRICKY = st.text(st.sampled_from('a,"\\[]{}:'), max_size=6)
DOCUMENTS = st.recursive(
    TRICKY | st.integers(0, 9) | st.none(),
    lambda inner: (
        st.lists(inner, min_size=1, max_size=4)
        | st.dictionaries(TRICKY, inner, min_size=1, max_size=4)
    ),
    max_leaves=30,
)


def values(doc):
    inner = doc.values() if isinstance(doc, dict) else doc if isinstance(doc, list) else ()
    return 1 + sum(map(values, inner))


@given(DOCUMENTS, st.integers(1, 40))
def test_values_are_counted_alike_in_a_text_and_in_what_it_says(doc, most):
    over = values(doc) > most
    assert is_over(orjson.dumps(doc), most) is over
    assert (excess(doc, most) is not None) is over


def test_a_text_of_many_strings_or_many_commas_in_one():
    assert is_over(b'["' + b'","' * 1000 + b'"]', 100)
    assert not is_over(orjson.dumps({"data": {"a.csv": '1,"2",3\n' * 1000}}), 100)


def test_depth_is_bounded_before_anything_recurses():
    doc = 0
    for _ in range(DEPTH_MAX):
        doc = [doc]
    assert excess(doc) is None
    assert excess({"a": doc}) == f"nested deeper than {DEPTH_MAX} levels"
    for _ in range(100_000):
        doc = [doc]
    assert excess(doc) is not None
    while doc:
        (doc,) = doc  # or the interpreter would recurse as it forgets it


@pytest.mark.parametrize("field", ["labels", "annotations", "finalizers"])
def test_an_object_has_so_many_marks_and_no_more(field):
    marks = {f"example.com/{n}": "x" for n in range(MARKS_MAX)}
    said = list(marks) if field == "finalizers" else marks
    doc = obj("ConfigMap")
    doc["metadata"][field] = said
    assert len(admit(doc, create=True)["metadata"][field]) == MARKS_MAX
    doc["metadata"][field] = [*said, "a"] if field == "finalizers" else {**marks, "a": "x"}
    one_refusal(doc, f"metadata.{field}", f"at most {MARKS_MAX}")


def test_an_object_of_too_many_values_is_refused_whole():
    doc = obj("ConfigMap", data={f"k{n}": "v" for n in range(VALUES_MAX - 10)})
    assert len(admit(doc, create=True)["data"]) == VALUES_MAX - 10
    doc["data"] |= {f"k{n}": "v" for n in range(VALUES_MAX)}
    with pytest.raises(Invalid, match=f"more than {VALUES_MAX} values") as caught:
        admit(doc, create=True)
    assert "several objects" in caught.value.errors[0].hint

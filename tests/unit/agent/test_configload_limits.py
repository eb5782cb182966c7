"""Settings that are counts and sizes: what cannot work is refused before the agent starts."""

from __future__ import annotations

import pytest

from edgek.agent.configload import load
from edgek.errors import Invalid


@pytest.mark.parametrize("field", ["image_pulls_max"])
def test_a_limit_of_nothing_is_refused(field):
    with pytest.raises(Invalid) as caught:
        load({"node_name": "n1", field: 0}, {})
    assert [e.path for e in caught.value.errors] == [field]
    assert getattr(load({"node_name": "n1", field: 1}, {}), field) == 1


@pytest.mark.parametrize(("low", "high"), [(90, 80), (-1, 80), (80, 101)])
def test_image_thresholds_that_make_no_sense(low, high):
    flags = {"node_name": "n1", "image_gc_low_percent": low, "image_gc_high_percent": high}
    with pytest.raises(Invalid) as caught:
        load(flags, {})
    assert "image_gc_low_percent <= image_gc_high_percent" in caught.value.errors[0].message

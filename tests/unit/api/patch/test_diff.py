"""The patch of an edit: exact, and no more than was edited."""

from hypothesis import given
from hypothesis import strategies as st

from edgek.api.patch.diff import difference
from edgek.api.patch.merge import strategic_merge

WORD = st.sampled_from("abcd")
ENV = st.fixed_dictionaries({"name": WORD}, optional={"value": WORD})
PORT = st.fixed_dictionaries(
    {"containerPort": st.integers(1, 3)}, optional={"protocol": st.sampled_from(["TCP", "UDP"])}
)
CONTAINER = st.fixed_dictionaries(
    {"name": WORD},
    optional={
        "image": WORD, "args": st.lists(WORD, max_size=3), "env": st.lists(ENV, max_size=3),
        "ports": st.lists(PORT, max_size=3), "resources": st.dictionaries(WORD, WORD, max_size=2),
    },
)  # fmt: skip
SPREAD = st.fixed_dictionaries({"topologyKey": WORD}, optional={"maxSkew": st.integers(1, 2)})
PODS = st.fixed_dictionaries(
    {
        "metadata": st.fixed_dictionaries({}, optional={
            "labels": st.dictionaries(WORD, WORD, max_size=3),
            "finalizers": st.lists(WORD, max_size=3, unique=True),
        }),
        "spec": st.fixed_dictionaries(
            {"containers": st.lists(CONTAINER, max_size=3)},
            optional={"topologySpreadConstraints": st.lists(SPREAD, max_size=3)},
        ),
    }
)  # fmt: skip


@given(PODS, PODS)
def test_the_patch_makes_the_one_of_the_other(old, new):
    patch = difference(old, new, "Pod")
    assert strategic_merge(old, patch, "Pod") == new
    assert bool(patch) is (old != new)


@given(*[st.dictionaries(WORD, st.dictionaries(WORD, WORD, max_size=3), max_size=2)] * 2)
def test_a_field_that_is_replaced_whole_is_in_the_patch_whole(old, new):
    old, new = ({"spec": {"selector": selector}} for selector in (old, new))
    patch = difference(old, new, "PodDisruptionBudget")
    assert strategic_merge(old, patch, "PodDisruptionBudget") == new


def test_what_others_change_beside_it_stays():
    def pod(image, value, *more):
        env = [{"name": "A", "value": value}]
        return {"spec": {"containers": [{"name": "c", "image": image, "env": env}, *more]}}

    patch = difference(pod("x:1", "old"), pod("x:2", "old"), "Pod")
    other = {"name": "d", "image": "y"}
    assert strategic_merge(pod("x:1", "new", other), patch, "Pod") == pod("x:2", "new", other)

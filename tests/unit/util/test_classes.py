"""Classes of edgek's `frozen` behave as those of attrs do."""

from __future__ import annotations

import copy
import pickle

import attrs
import pytest

from edgek.api.core import Service
from edgek.api.meta import ObjectMeta, OwnerReference
from edgek.util import classes

both = pytest.mark.parametrize("frozen", [attrs.frozen, classes.frozen], ids=["attrs", "edgek"])


@both
def test_fields_take_part_as_they_declare(frozen):
    @frozen(kw_only=True)
    class Login:
        user: str = attrs.field(eq=str.lower)
        password: str = attrs.field(default="secret", repr=False)
        note: str = attrs.field(default="", eq=False, repr=str.upper)
        tags: list[str] = attrs.field(factory=list, hash=False)

    one, same = Login(user="ann", note="a"), Login(user="ANN", note="b")
    for _ in range(2):  # The first call generates the method.
        assert one != Login(user="ann", password="other")
        assert one != Login(user="ann", tags=["x"])
        assert one == same
        assert len({one, same, Login(user="bob")}) == 2
        assert hash(one) == hash(Login(user="ann", tags=["x"])) != hash(Login(user="bob"))
        assert repr(one) == "Login(user='ann', note=A, tags=[])"
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        one.user = "bob"
    with pytest.raises(TypeError):
        sorted([one, same])


@both
def test_a_subclass_has_its_own_fields_and_never_equals_its_base(frozen):
    @frozen
    class Base:
        a: int

    @frozen
    class Child(Base):
        b: int = 0

    class Plain(Base):
        def __repr__(self):
            return f"<{super().__repr__()}>"

    assert Plain(1) == Plain(1) != Base(1) == Base(1) != Child(1) != Child(1, 2)
    assert repr([Plain(1), Base(1), Child(1)]) == "[<Plain(a=1)>, Base(a=1), Child(a=1, b=0)]"
    assert Base(1) != (1,)


@both
def test_own_methods_other_options_and_exceptions_are_kept(frozen):
    @frozen
    class Hidden:
        a: int

        def __repr__(self):
            return "hidden"

    @frozen(eq=False)
    class Unique:
        a: int

    @frozen(order=True)
    class Ranked:
        a: int

    @frozen
    class Failure(Exception):
        a: int

    assert (repr(Hidden(1)), Hidden(1)) == ("hidden", Hidden(1))
    assert Unique(1) != Unique(1)
    assert Ranked(1) < Ranked(2)
    assert Failure(1) != Failure(1)


def test_an_object_survives_pickling_and_copying():
    owner = OwnerReference(api_version="v1", kind="Pod", name="a", uid="1")
    service = Service(metadata=ObjectMeta(name="web", owner_references=(owner,)))
    assert pickle.loads(pickle.dumps(service)) == copy.deepcopy(service) == service
    assert attrs.evolve(service, metadata=ObjectMeta()) != service


def test_a_method_is_generated_once_and_only_when_it_is_called():
    @classes.frozen
    class Point:
        x: int

    before = dict(vars(Point))
    assert Point(1) == Point(1)
    generated = Point.__eq__
    assert Point(1) != Point(2)
    assert [name for name, was in before.items() if vars(Point)[name] is not was] == ["__eq__"]
    assert Point.__eq__ is generated

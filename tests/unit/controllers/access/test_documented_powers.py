"""The manual's table of what only cluster administrators may do follows the rules."""

import inspect
import re

from edgek.cli import manual
from edgek.controllers.access import powers
from edgek.controllers.admission.steps.privileges import RESERVED

TABLE = manual.section(manual.text("security"), "What only cluster administrators may do")
# These fields have powers only through another object, so the page describes them in words.
INDIRECT = {"labels", "annotations", "name", "namespace", "spec", "template"}


def test_the_table_lists_exactly_the_reserved_kinds():
    listed = re.search(r"\| Writing these kinds \| (.*) \|", TABLE)[1]
    assert set(listed.split(", ")) == RESERVED.keys()


def test_the_table_names_each_field_that_gives_a_power():
    fields = set(re.findall(r'yield[\s(]+f?"[^" ]*?(\w+)",', inspect.getsource(powers)))
    assert {"hostPath", "externalIPs", "storageClassName"} <= fields
    assert fields - set(re.findall(r"(\w+)`", TABLE)) == INDIRECT

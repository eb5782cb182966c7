"""Which volumes `edgek project remove` leaves alone."""

from types import SimpleNamespace

from edgek.procedures.remove import external

COMPOSE = b"""\xef\xbb\xbf
x-kept: &kept {external: true}
services: {web: {ports: !reset []}}
volumes:
  own:
  media: {<<: *kept, name: shop_films}
  cache: {<<: [*kept], external: false}
"""


def claims_of(text):
    options = {"filename": ["compose.yaml"]}
    record = SimpleNamespace(project="shop", options=options, files={"compose.yaml": text})
    return external.claims_of(record)


def test_an_external_volume_is_found_through_a_merge_and_under_each_of_its_names():
    assert claims_of(COMPOSE) == ({"media", "shop-films", "films"}, True)


def test_an_unreadable_file_leaves_the_answer_incomplete():
    assert claims_of(b"volumes: &a {<<: *a}") == (set(), False)

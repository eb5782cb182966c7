"""The record of offers: its stored form, and when an entry is an offer."""

from edgek.api.codec import structure_lenient
from edgek.api.stored import digests, offers
from edgek.controllers.runtime.writes import with_annotations
from tests.support.benches.tagkit import deployment
from tests.support.paths import FIXTURES

STORED = (FIXTURES / "offers/level-4.json").read_text().strip()
IMAGE = "reg.test/web"


def web(image=IMAGE):
    older = '{"serial":2,"tags":{}}'
    marks = {f"{offers.PREFIX}a": STORED, f"{offers.PREFIX}b": older}
    return with_annotations(structure_lenient(deployment("web", image)), marks)


def test_the_latest_stored_record_is_read_and_written_in_full():
    assert offers.text(web(), offers.known(web())) == STORED.replace('"serial":3', '"serial":4')


def test_an_offer_holds_only_for_the_digest_that_it_was_compared_with():
    def offered(digest):
        return list(offers.of(digests.taken(web(), {IMAGE: digest}, "n1")))

    assert offered("sha256:aa") == [IMAGE]
    assert offered("sha256:bb") == offered("sha256:cc") == []
    assert not offers.of(web("reg.test/other"))

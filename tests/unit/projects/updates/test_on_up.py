"""What `edgek compose up` takes of a pull, with the real controllers."""

from edgek.api.core import Namespace
from edgek.api.meta import ObjectMeta
from edgek.api.stored import digests
from edgek.controllers.runtime.writes import create, edit
from edgek.projects.updates import history
from edgek.projects.updates.records import pulled
from edgek.projects.updates.triggers import on_up
from tests.support.benches.controllerkit import NODE
from tests.unit.projects.updates.versions import MOVED, VersionedProject, service

LATER = "sha256:" + "c" * 64


class Pulling(VersionedProject):
    def __init__(self):
        super().__init__()
        self.up(service("web"))
        if not self.snapshot.get(Namespace, "", "default"):
            self.commit(create(Namespace(metadata=ObjectMeta(name="default"))))

    def pull(self, digest, image_id="other"):
        namespace = self.snapshot.get(Namespace, "", "default")
        self.commit(*pulled.record(namespace, "web:1", digest, image_id, self.snapshot, self.now))
        self.work()

    def take(self):
        """Do the part of `up` that concerns images, and return its warnings."""
        warnings = []
        old = self.deployment("web")
        self.commit(*edit(old, on_up.with_next_images(old, self.snapshot, NODE, warnings.append)))
        self.work()
        self.work()
        return warnings


def test_an_undone_pull_stays_undone_through_an_edit_until_the_printed_retry():
    site = Pulling()
    good = site.digest()
    site.pull(MOVED)
    assert site.digest() == good
    site.take()
    assert site.digest() == MOVED
    assert not history.is_edited_file(site.deployment("web"), site.snapshot)
    site.fail()
    site.up(service("web", 1, "b"))
    site.pull(MOVED)
    (warning,) = site.take()
    assert "rollout retry" in warning
    assert site.digest() == good
    assert pulled.for_one_off(site.deployment("web").key, "web:1", site.snapshot).digests == (good,)
    site.retry()
    assert (site.take(), site.digest()) == ([], MOVED)


def test_a_retry_releases_a_pull_that_was_undone_before_any_up():
    site = Pulling()
    site.pull(MOVED)
    own = history.of("default", site.snapshot)
    image = pulled.latest("default", "web:1", site.snapshot)
    site.commit(*edit(own, history.with_undone(own, [image])))
    assert "rollout retry" in site.take()[0]
    site.retry()
    assert (site.take(), site.digest()) == ([], MOVED)


def test_a_pull_that_an_update_has_overtaken_is_no_downgrade():
    site = Pulling()
    site.pull(MOVED)
    old = site.deployment("web")
    site.commit(*edit(old, digests.taken(old, {"web:1": LATER}, NODE)))
    site.take()
    assert site.digest() == LATER


def test_a_new_digest_of_the_same_image_restarts_nothing():
    site = Pulling()
    site.pull(MOVED, "id-web:1")
    site.take()
    assert site.started == []

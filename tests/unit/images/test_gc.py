"""Which images go when the disk fills up."""

from __future__ import annotations

from edgek.host.runtime.model import StoredImage
from edgek.images.gc import GcPolicy, ImageHistory, used_percent

RULES = GcPolicy(high_percent=85, low_percent=80, age_min_s=120.0)


def image(name: str, **more: object) -> StoredImage:
    return StoredImage(id=f"id-{name}", names=(f"docker.io/library/{name}:1",), **more)


def leaving(history: ImageHistory, images: list[StoredImage], now: float, rules: GcPolicy = RULES):
    return [i.id.removeprefix("id-") for i in history.leaving(images, rules, now)]


def test_the_least_recently_used_goes_first():
    images = [image(name) for name in ("a", "b", "c", "never")]
    history = ImageHistory()
    history.found(images, 0.0)
    history.mark_used(["id-a", "id-b"], 10.0)
    history.mark_used(["id-b", "id-c"], 20.0)  # a was in use until now
    history.mark_used(["id-c"], 30.0)
    history.mark_used([], 40.0)
    assert leaving(history, images, 500.0) == ["never", "a", "b", "c"]


def test_what_is_in_use_stays():
    images = [image("a"), image("b")]
    history = ImageHistory()
    history.found(images, 0.0)
    history.mark_used(["id-a"], 500.0)
    assert leaving(history, images, 500.0) == ["b"]


def test_what_has_just_come_stays():
    history = ImageHistory()
    history.found([image("old")], 0.0)
    both = [image("old"), image("new")]
    history.found(both, 100.0)
    assert leaving(history, both, 150.0) == ["old"]
    assert leaving(history, both, 220.0) == ["old", "new"]


def test_what_nobody_could_give_back_is_pinned():
    own = StoredImage(id="id-own", names=("localhost/own:1",))
    shared = image("shared", read_only=True)
    kept, lost = image("kept"), StoredImage(id="id-lost")
    images = [own, shared, kept, lost]
    history = ImageHistory()
    history.found(images, 0.0)
    rules = GcPolicy(85, 80, 0.0, pinned=("docker.io/library/kept:1",))
    assert leaving(history, images, 500.0, rules) == ["lost"]


def test_percent():
    assert used_percent(200, 50) == 75.0
    assert used_percent(0, 0) == 0.0

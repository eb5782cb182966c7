"""Decides which images garbage collection may remove, and in which order.

The rules are kubelet's. When the disk is `image_gc_high_percent` full, unused images are removed,
least recently used first, until usage falls to `image_gc_low_percent`. These are never removed:

- images that were first seen less than `image_age_min_s` ago;
- images that a container uses, running or not, or that a pod is about to use;
- "localhost/" images, which cannot be pulled again, and those in a read-only store;
- images in `images_pinned`, and imported images, which `gc_task.py` checks before each removal.

Unlike in kubelet, an image that a stored workload needs (`needed.py`) stays until the disk is short
of room, and even then if it is essential. In a cluster, a copy of an imported image may go if
enough other hosts hold it, and the spare copies that this host keeps for others go last.

Source: Kubernetes' pkg/kubelet/images/image_gc_manager.go.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from edgek.host.runtime.image_names import LOCAL
from edgek.host.runtime.model import StoredImage
from edgek.util.classes import define, field, frozen


@frozen
class GcPolicy:
    high_percent: int
    low_percent: int
    age_min_s: float
    pinned: tuple[str, ...] = ()  # names, as the node's status shows them


@frozen
class ReasonToKeep:
    """Why an image is kept although no container here uses it."""

    users: tuple[str, ...]  # the workloads
    # One of them asks for it, and no other host runs it. Otherwise only `rollout undo` needs it, or
    # it can be copied back.
    is_essential: bool


def used_percent(size: int, free: int) -> float:
    """Return how full a file system is, or 0 if its size is 0."""
    return 100.0 * (size - free) / size if size else 0.0


@define
class ImageHistory:
    """Records when each image was first seen and last used, in monotonic seconds. It is not stored,
    so after a restart all images are as old as the agent."""

    _seen: dict[str, float] = field(factory=dict)  # image id -> moment
    _used: dict[str, float] = field(factory=dict)
    _busy: frozenset[str] = frozenset()  # in use at the last call of `mark_used`

    def mark_used(self, in_use: Iterable[str], now: float) -> None:
        """Record the ids of the images in use. Those in use until now also count as just used."""
        busy = frozenset(in_use)
        self._used.update(dict.fromkeys(busy | self._busy, now))
        self._busy = busy

    def found(self, images: Collection[StoredImage], now: float) -> None:
        """Record the complete list of local images, and forget all others."""
        ids = {image.id for image in images}
        self._seen = {id: self._seen.get(id, now) for id in ids}
        self._used = {id: at for id, at in self._used.items() if id in ids | self._busy}

    def leaving(
        self,
        images: Iterable[StoredImage],
        rules: GcPolicy,
        now: float,
        surplus: Collection[str] = (),
    ) -> tuple[StoredImage, ...]:
        """Return the images that may be removed, in order. Those with an id in `surplus` can be
        copied from other hosts, so a "localhost/" name does not protect them."""
        idle = (i for i in images if i.id not in self._busy)
        may = (i for i in idle if not is_pinned(i, rules.pinned, replaceable=i.id in surplus))
        old = (i for i in may if now - self._seen.get(i.id, now) >= rules.age_min_s)
        return tuple(sorted(old, key=lambda i: (self._last(i), self._seen[i.id], i.id)))

    def _last(self, image: StoredImage) -> float:
        return self._used.get(image.id, float("-inf"))


def is_pinned(image: StoredImage, pinned: Collection[str], *, replaceable: bool = False) -> bool:
    unique = not replaceable and any(name.startswith(LOCAL) for name in image.names)
    return image.read_only or unique or any(name in pinned for name in image.names)

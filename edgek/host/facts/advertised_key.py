"""Passes this node's WireGuard key from the network task to the controller that publishes it.

The value is unknown until the network task sets it, so an agent restart does not withdraw the key.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.cluster import WireGuard


class AdvertisedKey:
    """A value with one writer and one listener, both in trio's thread."""

    def __init__(self) -> None:
        self.known = False  # whether anything was said since the agent started
        self.value: WireGuard | None = None
        self._listener: Callable[[], None] | None = None

    def publish(self, value: WireGuard | None) -> None:
        """None: this node has no encrypted link. Saying the same again is no change."""
        if self.known and value == self.value:
            return
        self.known, self.value = True, value
        if self._listener is not None:
            self._listener()

    def listen(self, listener: Callable[[], None]) -> None:
        self._listener = listener

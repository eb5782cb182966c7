"""Makes a container's image available according to its `imagePullPolicy`.

Concurrent lookups and pulls of one image are shared, so ten replicas cause one pull, which
continues while any of them waits. `pulls.py` limits concurrency, and the pod's worker retries.

With the policy `Always`, a local image is used with a warning if the registry is unreachable.
Kubernetes would fail instead, but an offline node must be able to restart its `:latest` pods. If
the registry responds and refuses, the pull fails. Imported images are never pulled.

In a cluster, `sharing.py` copies an image from a peer before the registry is asked, or with
`Always` after it did not respond. `access.py` keeps images that needed credentials from other
pods.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

import trio

from edgek.controllers.scheduling.images import runs
from edgek.errors import EdgekError, RuntimeFailed
from edgek.host.runtime import image_names, pull_advice
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import Image
from edgek.images import architectures
from edgek.images.access import ImageAccess
from edgek.images.imported import Imported
from edgek.images.pulls import ANSWER_S, STALLED_S, Pulled, Pulls
from edgek.images.rate_limits import RateLimits
from edgek.util.classes import define, field, frozen

if TYPE_CHECKING:
    from edgek.images.spares import Copy

T = TypeVar("T")
EmitEvent = Callable[[str, str, str], None]  # type, reason, message of an Event
COPYING = "Copying"  # The reason while a peer sends the image. A pod's Event has "Pulling".
_PRIVATE = (
    "this host's copy was pulled with credentials that this pod does not have: name the same "
    "Secret in imagePullSecrets"
)
_Key = tuple[str, str, Credentials | None]  # verb, image, credentials


class ImageUnavailable(EdgekError):
    """`waiting_reason` is ErrImagePull or ErrImageNeverPull."""

    def __init__(self, waiting_reason: str, message: str) -> None:
        super().__init__(message)
        self.waiting_reason = waiting_reason

    @classmethod
    def wrong_architecture(cls, reference: str, built: str, event: EmitEvent) -> ImageUnavailable:
        own = architectures.OWN
        message = (
            f'image "{reference}" is for {built}, but this host is {own} (hint: build it with '
            f"--platform linux/{own}, or give the pod a nodeSelector for kubernetes.io/arch)"
        )
        event("Warning", "Failed", f"Wrong architecture: {message}")
        return cls("ErrImagePull", message)


class ImageHeld(EdgekError):
    """The image is here, but may not start on its project's data now."""

    def __init__(self, waiting_reason: str, message: str) -> None:
        super().__init__(message)
        self.waiting_reason = waiting_reason


@frozen
class Peers:
    """What sharing images needs from the agent."""

    # Takes an image's id, the nodes to try, its names, and a function for the bytes done and total.
    fetch: Callable[
        [str, Sequence[str], Sequence[str], Callable[[int, int], None]], Awaitable[None]
    ]
    # Returns the event that is set once the store has caught up, or None if it need not.
    current: Callable[[], trio.Event | None] = lambda: None


class Shared(Protocol):
    """The images of the other hosts, as `sharing.Sharing` offers them."""

    async def imported_image(self, reference: str, event: EmitEvent) -> Image | None: ...
    def offer(self, reference: str, known: Sequence[Credentials]) -> Copy | None: ...
    async def take(self, offer: Copy, event: EmitEvent) -> Image | None: ...
    async def copy_for(self, namespace: str) -> None: ...
    def allows(self, id: str, reference: str, known: Sequence[Credentials]) -> bool: ...
    def holders(self, id: str) -> list[str]: ...


class LayerGuard(Protocol):
    """Keeps new images off damaged layers, as `repair.Repair` does."""

    async def before_import(
        self, names: Sequence[str], layers: Sequence[Sequence[str]]
    ) -> None: ...
    async def fetch_whole(self, name: str, fetch: Callable[[], Awaitable[T]]) -> T: ...


@define(eq=False)
class _SharedCall:
    """One lookup or pull under way, and its outcome."""

    waiting: int = 0
    done: trio.Event = field(factory=trio.Event)
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    result: Any = None
    error: EdgekError | None = None


class Images:
    """`run` must be running."""

    def __init__(self, runtime: Runtime, pulls_max: int, imported: Imported) -> None:
        self.imported = imported
        # the imported names whose images were removed because they were damaged
        self.lost = Imported(imported.state_dir, "lost-images")
        self.access = ImageAccess(imported.state_dir, runtime)
        self.sharing: Callable[[], Shared | None] = lambda: None  # None on a lone host
        self.failed: set[str] = set()  # the references that `ensure` last failed for
        self.foreign: set[str] = set()  # the ids of images that this host has but cannot run
        self.damaged: set[str] = set()  # the ids of the damaged images in the store
        self._ensuring: dict[trio.CancelScope, str] = {}  # calls of `ensure`, and for which image
        self.pulled: Callable[[], None] = lambda: None  # called after each pull
        self.rate_limits: RateLimits | None = None  # It asks registries, so only for a real Podman.
        self.guard: LayerGuard | None = None  # only for a real Podman
        self._runtime = runtime
        self._pulls = Pulls(runtime, pulls_max)
        # for local images, so they never queue behind downloads
        self._renewals = Pulls(runtime, pulls_max)
        self._calls: dict[_Key, _SharedCall] = {}
        self._nursery: trio.Nursery

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the shared pulls until cancelled."""
        async with trio.open_nursery() as self._nursery:
            task_status.started()
            await trio.sleep_forever()

    async def ensure(
        self, reference: str, policy: str, event: EmitEvent, known: Sequence[Credentials] = ()
    ) -> Image:
        """Return the image, pulling it if the policy requires. `event` receives the Events. The
        credentials in `known` are tried in order; without any, the pull is anonymous.

        Raises ImageUnavailable, or RuntimeUnavailable if Podman does not respond."""
        while True:
            with trio.CancelScope() as scope:
                self._ensuring[scope] = reference
                try:
                    image = await self._ensure(reference, policy, event, known)
                    built = architectures.normalised(image.architecture)
                    if not runs(architectures.OWN, built):
                        self.foreign.add(image.id)
                        raise ImageUnavailable.wrong_architecture(reference, built, event)
                    self.failed.discard(reference)
                    return image
                except ImageUnavailable:
                    self.failed.add(reference)
                    raise
                finally:
                    del self._ensuring[scope]

    async def fetch_whole(self, name: str, fetch: Callable[[], Awaitable[T]]) -> T:
        """Run the pull or copy of this name. Raises RuntimeFailed if it needs a damaged layer."""
        return await (self.guard.fetch_whole(name, fetch) if self.guard else fetch())

    async def copy_for(self, namespace: str) -> None:
        """Copy the images of a namespace's running pods from the other hosts."""
        if sharing := self.sharing():
            await sharing.copy_for(namespace)

    def look_again(self, reference: str) -> None:
        """Restart the calls of `ensure` for this image, because it may have been imported."""
        for scope, wanted in self._ensuring.items():
            if wanted == reference:
                scope.cancel()

    async def _ensure(
        self, reference: str, policy: str, event: EmitEvent, known: Sequence[Credentials]
    ) -> Image:
        sharing = self.sharing()
        if sharing and (shared := await sharing.imported_image(reference, event)):
            return shared
        name, found = await self._find(reference)
        if found is None and not set(self.lost.names).isdisjoint(image_names.meanings(reference)):
            # A registry may have somebody else's image under this name.
            message = (
                f'the imported image "{reference}" was damaged and removed (hint: run '
                f"`edgek image push {reference}` or `edgek image import FILE` again)"
            )
            event("Warning", "Failed", f"Failed to find image: {message}")
            raise ImageUnavailable("ErrImagePull", message)
        before = found.id if found else ""
        if (
            found
            and name not in self.imported.names
            and not await self.allows(found, reference, known)
        ):
            found = None
        if policy != "Always" or name in self.imported.names:
            if found is not None:
                message = f'Container image "{reference}" already present on machine'
                event("Normal", "Pulled", message)
                return found
            if policy == "Never":
                message = f'Container image "{reference}" is not present with pull policy of Never'
                event("Warning", "ErrImageNeverPull", message)
                raise await self._advised("ErrImageNeverPull", reference, message, bool(before))
        offer = sharing.offer(reference, known) if sharing and found is None else None
        if sharing and offer and policy != "Always":
            if copied := await sharing.take(offer, event):
                return copied
            offer = None
        event("Normal", "Pulling", f'Pulling image "{reference}"')
        asked_at = trio.current_time()
        try:
            pulled = await self._pull(reference, known, before, renews=bool(found or offer))
        except RuntimeFailed as error:
            message = error.message.removeprefix(f"pull image {reference}: ")
            own = name.startswith(image_names.LOCAL)  # it cannot come from a registry
            if found is None and pull_advice.NO_PLATFORM.search(message):
                other = "other architectures"
                raise ImageUnavailable.wrong_architecture(reference, other, event) from error
            refused = not own and pull_advice.is_refusal(reference, message)
            if found is not None and not refused:
                event("Warning", "PullFailed", f"{error.message}; using the local image")
                return found
            if sharing and offer and not refused and (copied := await sharing.take(offer, event)):
                event("Warning", "PullFailed", f"{error.message}; using another host's image")
                return copied
            closed = bool(before) and found is None and not refused
            failure = await self._advised("ErrImagePull", reference, message, closed)
            event("Warning", "Failed", f'Failed to pull image "{reference}": {failure.message}')
            raise failure from error
        waited_s = trio.current_time() - asked_at
        if not self.imported.importing.locked():  # drop a name left by an interrupted import
            await self.imported.change(remove=[image_names.full(reference)])
        self.pulled()
        event("Normal", "Pulled", _pulled_message(reference, pulled, waited_s))
        return pulled.image

    async def allows(self, image: Image, reference: str, known: Sequence[Credentials]) -> bool:
        """Whether a pod with these credentials may use the local image."""
        if await self.access.allows(image.id, reference, known):
            return True
        sharing = self.sharing()
        return sharing is not None and sharing.allows(image.id, reference, known)

    async def _advised(self, reason: str, reference: str, error: str, closed: bool) -> EdgekError:
        """Return the error with its facts. With `closed`, the pod may not use the local copy."""
        facts = pull_advice.facts_of(reference, error)
        if closed:
            return ImageUnavailable(reason, f"{error} (hint: {_PRIVATE})").with_facts(**facts)
        names: list[str] = []
        with suppress(RuntimeFailed):
            stored = await self._once("list", "", lambda _: self._runtime.images())
            names = [name for image in stored for name in image.names]
        facts |= pull_advice.diagnosis(reference, error, names)
        message = f"{error} (hint: {pull_advice.hint(reference, facts)})"
        return ImageUnavailable(reason, message).with_facts(**facts)

    async def _pull(
        self, reference: str, known: Sequence[Credentials], before: str, *, renews: bool
    ) -> Pulled:
        """Try each set of credentials, and raise the last error. A pull is shared only between
        callers with the same credentials, because their access may differ."""
        if not known:
            return await self._pull_as(reference, None, before, renews)
        async with self.access.pulling(reference, before):
            for credentials in known[:-1]:
                with suppress(RuntimeFailed):
                    return await self._pull_as(reference, credentials, before, renews)
            return await self._pull_as(reference, known[-1], before, renews)

    async def _pull_as(
        self, reference: str, credentials: Credentials | None, before: str, renews: bool
    ) -> Pulled:
        pulls, answer_s = (self._renewals, ANSWER_S) if renews else (self._pulls, STALLED_S)
        ask = partial(pulls.pull, answer_s=answer_s, credentials=credentials)
        if self.rate_limits:
            ask = partial(self.rate_limits.pull, ask, credentials)
        pulled: Pulled = await self._once(
            "pull", reference, lambda name: self.fetch_whole(name, partial(ask, name)), credentials
        )
        await self.access.pulled(reference, before, pulled.image.id, credentials)
        return pulled

    async def _find(self, reference: str) -> tuple[str, Image | None]:
        """The stored image that the reference means, and its full name; ("", None) if none."""
        for name in self.imported.meanings(reference):
            asked = reference if name == image_names.full(reference) else name  # it may be an id
            if found := await self._once("image", asked, self._runtime.image):
                return name, found
        meanings = image_names.meanings(reference)
        others = [n for n in self.imported.names if architectures.parse(n)[0] in meanings]
        for name in [image_names.storable(reference)] if "@" in reference else others:
            if found := await self._once("image", name, self._runtime.image):
                return name, found
        return "", None

    async def _once(
        self,
        verb: str,
        reference: str,
        ask: Callable[[str], Awaitable[Any]],
        credentials: Credentials | None = None,
    ) -> Any:
        """Join the call in progress or start one. It is cancelled when no caller waits for it."""
        key = (verb, reference, credentials)
        call = self._calls.get(key)
        if call is None:
            call = self._calls[key] = _SharedCall()
            self._nursery.start_soon(self._run_call, key, call, ask)
        call.waiting += 1
        try:
            await call.done.wait()
        finally:
            call.waiting -= 1
            if not call.waiting and not call.done.is_set():
                self._forget_call(key, call)
                call.scope.cancel()
        if call.error is not None:
            # a fresh one: an exception object shared by tasks would share its traceback
            raise type(call.error)(call.error.message, hint=call.error.hint)
        return call.result

    async def _run_call(
        self, key: _Key, call: _SharedCall, ask: Callable[[str], Awaitable[Any]]
    ) -> None:
        with call.scope:
            try:
                call.result = await ask(key[1])
            except EdgekError as error:
                call.error = error
            self._forget_call(key, call)
            call.done.set()

    def _forget_call(self, key: _Key, call: _SharedCall) -> None:
        if self._calls.get(key) is call:
            del self._calls[key]


def _pulled_message(reference: str, pulled: Pulled, waited_s: float) -> str:
    times = f"{pulled.took_s:.3f}s ({waited_s:.3f}s including waiting)"
    size = f" Image size: {pulled.image.size} bytes." if pulled.image.size else ""
    return f'Successfully pulled image "{reference}" in {times}.{size}'

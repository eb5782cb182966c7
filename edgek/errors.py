"""All exceptions that edgek raises on purpose. They derive from `EdgekError`.

A message has the form "verb noun: cause". Each error also has a `reason` (its name in a Kubernetes
Status), an HTTP `status`, a `hint` that tells the operator what to do, and a `retryable` flag.
These errors are for bad input and failures outside edgek. Bugs are caught with `assert`.
"""

from __future__ import annotations

from typing import ClassVar, Self

import attrs


class EdgekError(Exception):
    """Base of all errors edgek raises on purpose."""

    reason: ClassVar[str] = "InternalError"
    status: ClassVar[int] = 500
    retryable: ClassVar[bool] = False
    index: int = -1  # which write of a commit raised it

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.hint = hint
        self.facts: dict[str, str] = {}

    def with_facts(self, **facts: str) -> Self:
        """Add values by which a reader decides, and return the error. A Status carries them."""
        self.facts = {**self.facts, **facts}
        return self

    def __str__(self) -> str:
        return f"{self.message} (hint: {self.hint})" if self.hint else self.message


class NotFound(EdgekError):
    """The object, path or kind does not exist."""

    reason = "NotFound"
    status = 404


class UnknownRoute(NotFound):
    """The agent has no such HTTP route."""

    def __init__(self, message: str = "find path: no such path", *, hint: str = "") -> None:
        super().__init__(message, hint=hint)
        self.facts = {"cause": "UnknownRoute"}


class AlreadyExists(EdgekError):
    """An object with this name already exists."""

    reason = "AlreadyExists"
    status = 409


class Conflict(EdgekError):
    """The object changed after it was read."""

    reason = "Conflict"
    status = 409
    retryable = True


class ConfigError(EdgekError):
    """A ConfigMap, Secret, key or field that a container refers to is missing or unusable.

    The container is tried again when one of them changes, or after a minute."""

    reason = "CreateContainerConfigError"
    status = 422
    retryable = True


class ObjectMissing(ConfigError):
    """An object that a container refers to does not exist."""

    def __init__(self, kind: str, name: str, remedy: str = "") -> None:
        message = f'{kind} "{name}" not found'
        super().__init__(f"{message}; {remedy}" if remedy else message)
        self.facts = {"cause": "MissingObject", "kind": kind, "name": name}


class KeyMissing(ConfigError):
    """A ConfigMap or Secret lacks the key that a container's variable refers to."""

    def __init__(self, kind: str, namespace: str, name: str, key: str) -> None:
        super().__init__(f"couldn't find key {key} in {kind} {namespace}/{name}")
        self.facts = {"cause": "MissingKey", "kind": kind, "name": name, "key": key}


class BadRequest(EdgekError):
    """The request is malformed."""

    reason = "BadRequest"
    status = 400


class Unauthorized(EdgekError):
    """The request has no credential that is valid."""

    reason = "Unauthorized"
    status = 401


class Forbidden(EdgekError):
    """The request is understood but not allowed."""

    reason = "Forbidden"
    status = 403


class Cloned(Forbidden):
    """This state directory is a copy of a running agent's, so it must not be started."""

    reason = "Cloned"


class TokenRefused(Forbidden):
    """The join token is used, expired, revoked or from another cluster."""

    reason = "TokenRefused"


class PeerRefused(Forbidden):
    """The peer is not a member, is not the expected member, or refused this host."""

    reason = "PeerRefused"


class Removed(PeerRefused):
    """The host was removed from the cluster. Another host may now have its name."""

    reason = "Removed"


class Compacted(EdgekError):
    """The revision is no longer kept, so the client must list again."""

    reason = "Expired"
    status = 410
    retryable = True


class TooLarge(EdgekError):
    """A message exceeds its size limit."""

    reason = "RequestEntityTooLarge"
    status = 413


class TooManyRequests(EdgekError):
    """A queue is full, so the client should retry later."""

    reason = "TooManyRequests"
    status = 429
    retryable = True


class BudgetSpent(TooManyRequests):
    """A disruption budget refuses the eviction. This can last, so the caller decides on retries."""

    retryable = False


class BudgetsOverlap(EdgekError):
    """Several disruption budgets select the pod that is to be evicted."""

    status = 500  # as Kubernetes: it is not the sender's fault, and trying again does not help


class Unsupported(EdgekError):
    """The media type or patch type is not supported."""

    reason = "UnsupportedMediaType"
    status = 415


class Unavailable(EdgekError):
    """Something that edgek needs is unavailable. edgek retries by itself."""

    reason = "ServiceUnavailable"
    status = 503
    retryable = True


class RuntimeUnavailable(Unavailable):
    """Podman's service hangs, is down or sends invalid answers. Pods keep running."""


class StoreUnavailable(Unavailable):
    """The disk refuses writes. Reads still work, and no acknowledged write is lost."""


class PathDenied(Unavailable):
    """The permissions of a path on the host keep edgek out. A grant can open it."""


class FolderMissing(Unavailable):
    """A path that pods have used is gone, although its disk is mounted."""


class NoRoom(Unavailable):
    """A disk lacks the room for what was to be written. The sizes are in bytes."""

    def __init__(self, message: str, *, hint: str = "", needed: int = 0, usable: int = 0) -> None:
        super().__init__(message, hint=hint)
        self.needed = needed
        self.usable = usable


class RepositoryMissing(Unavailable):
    """There is no restic repository at a schedule's address."""


class NetworkUnavailable(Unavailable):
    """The kernel refuses a link, a route or a table. What is installed keeps working."""


class PeerUnavailable(Unavailable):
    """Another member is unreachable, or stopped in the middle of an answer."""


class AgentUnavailable(Unavailable):
    """(CLI) No agent answers on the socket."""


class RuntimeFailed(EdgekError):
    """Podman answered with an error."""

    reason = "RuntimeFailed"


@attrs.frozen
class FieldError:
    """One broken rule at one place of one manifest or API body.

    `line` and `column` are 1-based and 0 where the input had no text (an API body).
    """

    path: str  # JSON path: "spec.template.spec.containers[0].imagee"
    message: str  # "unknown field"; "expected a quantity, got 'lots'"
    hint: str = ""  # 'did you mean "image"?'
    file: str = ""
    line: int = 0
    column: int = 0
    reason: str = "FieldValueInvalid"  # Kubernetes' cause reasons
    # edgek's finer code, where something depends on it: "Immutable" or "TwoObjects"
    code: str = attrs.field(default="", eq=False, repr=False)
    other_path: str = attrs.field(default="", eq=False, repr=False)  # what it conflicts with
    # If `message` quotes the wrong value, this says the same without it.
    redacted: str = attrs.field(default="", eq=False, repr=False)

    def __str__(self) -> str:
        place = f"{self.file or '<input>'}:{self.line}:{self.column}: " if self.line else ""
        path = f"{self.path}: " if self.path else ""
        return f"{place}{path}{self.message}" + (f" ({self.hint})" if self.hint else "")


class Diverged(EdgekError):
    """A peer's log entries do not continue the local copy, so none of them were applied.

    An entry is missing, a hash does not match, or the data is malformed."""

    reason = "Diverged"
    status = 409


class PeerError(EdgekError):
    """A peer broke the protocol. Its stream is closed and retried later."""

    reason = "PeerError"
    status = 400
    retryable = True


class Invalid(EdgekError):
    """An object or a file is invalid, and nothing was applied. `errors` lists every problem."""

    reason = "Invalid"
    status = 422

    def __init__(
        self, message: str, errors: tuple[FieldError, ...] = (), *, hint: str = "", name: str = ""
    ) -> None:
        """`name`: the object's, as far as it is known."""
        super().__init__(message, hint=hint)
        self.errors = errors
        self.name = name


def first_of[E: BaseException](group: BaseExceptionGroup[E]) -> E:
    """Returns the first error in a possibly nested group."""
    found: E | BaseExceptionGroup[E] = group
    while isinstance(found, BaseExceptionGroup):
        found = found.exceptions[0]
    return found

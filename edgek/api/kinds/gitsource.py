"""GitSource (edgek.dev/v1): keeps the cluster at what a git repository says."""

from __future__ import annotations

import re

from edgek.api.duration import Duration
from edgek.api.kind import Kind, fill
from edgek.api.machinery import rules
from edgek.api.meta import Condition, Object, ObjectKey
from edgek.api.podspec.spec import LocalObjectReference
from edgek.util.classes import evolve, field, frozen

SECRETS_NAMESPACE = "kube-system"
SYNC = "edgek.dev/sync-requested-at"  # A new value fetches and applies at once.
CREATOR = "edgek.dev/created-by-gitsource"  # on each object that it has created: its name
READY, REACHABLE = "Ready", "Reachable"
PENDING = "Pending"  # the reason of a failure that may end by itself
HELD = "Held"  # the reason of Ready while a project keeps its objects after an upgrade
_HOST = r"(\w[\w.-]*@)?(\w[\w.-]*|\[[0-9a-fA-F:]+\])"
_URL = rf"(((https?|ssh)://{_HOST}(:\d+)?|file://)/|{_HOST}:(?![-:]|//))[!-~]*"
_REF = r"(?!.*(\.\.|//))\w[\w./+@-]*"


@frozen(kw_only=True)
class GitSourceSpec:
    """Which repository is followed, and how."""

    url: str = ""  # https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH. It is required.
    branch: str | None = None  # Without a branch or a tag, the server's default branch is used.
    tag: str | None = None  # A tag to follow instead of a branch.
    path: str | None = None  # A file or folder in the repository. The default is its root.
    interval: Duration | None = None  # The time between looks at the server. The default is 1m.
    secret_ref: LocalObjectReference | None = None  # A Secret in kube-system with credentials.
    signed_by: tuple[str, ...] = ()  # Public SSH or PGP keys, one of which must sign the commit.
    variables_ref: LocalObjectReference | None = None  # A Secret there with Compose variables.
    namespace: str | None = None  # Of the objects that name none. The default is "default".
    suspend: bool | None = None  # Nothing is fetched, applied or deleted.
    prune: bool | None = None  # Delete what it created once that leaves git. The default is true.
    self_heal: bool | None = None  # Put back what was changed by hand.

    def secrets(self) -> tuple[ObjectKey, ...]:
        refs = filter(None, (self.secret_ref, self.variables_ref))
        return tuple(ObjectKey("Secret", SECRETS_NAMESPACE, ref.name) for ref in refs)


@frozen(kw_only=True)
class GitSourceStatus:
    """What is applied, and how the cluster differs from it."""

    commit: str | None = None  # The commit that is applied.
    objects: int | None = None  # The number of objects in it.
    drift: tuple[str, ...] = ()  # The objects that differ from that commit.
    kept: tuple[str, ...] = ()  # The objects that have left the repository and are not deleted.
    warnings: tuple[str, ...] = ()  # What the files ask for without effect.
    conditions: tuple[Condition, ...] = ()
    observed_generation: int | None = None  # The generation of the spec that this describes.
    last_handled_sync: str | None = None  # The last request of `edgek sync` that was answered.


@frozen(kw_only=True)
class GitSource(Object):
    """Applies each new commit of a repository, completely or not at all."""

    API_VERSION = "edgek.dev/v1"
    KIND = "GitSource"
    spec: GitSourceSpec = field(factory=GitSourceSpec)
    status: GitSourceStatus = field(factory=GitSourceStatus)


def url_problem(url: str) -> str | None:
    """It admits no password, no option and no transport that runs a command."""
    if re.fullmatch(_URL, url, re.ASCII):
        return None
    return "expected https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH, without a password"


def _default(source: GitSource) -> GitSource:
    return evolve(source, spec=fill(source.spec, interval=Duration.parse("1m"), prune=True))


def _validate(found: rules.Findings, source: GitSource) -> None:
    spec = source.spec
    if problem := url_problem(spec.url):  # The value is not quoted, as it may hold a password.
        found.bad("spec.url", problem, "credentials belong in the Secret of spec.secretRef")
    if spec.branch and spec.tag:
        found.forbidden("spec.tag", "expected a branch or a tag, got both")
    for name, ref in (("branch", spec.branch), ("tag", spec.tag)):
        if ref and not re.fullmatch(_REF, ref):
            found.check(f"spec.{name}", f"expected the name of a {name}", ref)
    found.valid("spec.path", spec.path or None, rules.relative_path_problem)
    if spec.interval is not None and spec.interval.seconds < 1:
        found.bad("spec.interval", f"expected at least 1s, got {spec.interval}")
    found.valid("spec.namespace", spec.namespace or None, rules.label_problem)
    for name, secret in (("secretRef", spec.secret_ref), ("variablesRef", spec.variables_ref)):
        if secret and (problem := rules.subdomain_problem(secret.name)):
            found.bad(f"spec.{name}.name", problem)
    for index, key in enumerate(spec.signed_by):
        if not re.match(r"(ssh|ecdsa|sk)-\S+ \S|-----BEGIN PGP PUBLIC KEY BLOCK-----", key):
            found.bad(f"spec.signedBy[{index}]", "expected a public key of OpenSSH or PGP")


KIND = Kind(
    GitSource,
    namespaced=False,
    home=True,
    default=_default,
    validate=_validate,
)

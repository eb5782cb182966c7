"""What the labels and annotations of Flux, Argo CD and Helm's hooks mean for a commit.

The marks that keep an object from being deleted are in `edgek.api.relations.pruning`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from edgek.api.kinds.job import Job
from edgek.api.meta import Object, ObjectKey

_FLUX, _ARGO = "kustomize.toolkit.fluxcd.io/", "argocd.argoproj.io/"
_HOOKS, _OPTIONS = (f"{_ARGO}hook", "helm.sh/hook"), f"{_ARGO}sync-options"
_Marks = set[tuple[str, str]]


def _all(key: str, values: str) -> _Marks:
    return {(key, value) for value in values.split()}


_EACH_SYNC = _all(_HOOKS[0], "presync sync postsync")
_DURING_SYNC = _EACH_SYNC | _all(
    _HOOKS[1], "pre-install post-install pre-upgrade post-upgrade crd-install"
)
_REPLACE = {(f"{_FLUX}force", "enabled"), *_all(_OPTIONS, "replace=true force=true")}
_NEVER = {(f"{_FLUX}reconcile", "disabled"), (f"{_FLUX}ssa", "ignore")}
_ONCE = {(f"{_FLUX}ssa", "ifnotpresent")}
# These need no warning, because edgek does what they ask.
_MET = {
    *_NEVER,
    *_ONCE,
    (f"{_FLUX}ssa", "override"),
    (f"{_FLUX}substitute", "disabled"),
    (f"{_FLUX}force", "disabled"),
    (f"{_FLUX}reconcile", "enabled"),
    *_all(f"{_FLUX}prune", "enabled disabled"),
    *_all(_OPTIONS, "prune=false prune=confirm delete=false delete=confirm"),
}


def _marks(obj: Object | None) -> _Marks:
    """Case does not matter, and commas separate values."""
    pairs = (*obj.metadata.labels.items(), *obj.metadata.annotations.items()) if obj else ()
    found = (pair for pair in pairs if pair[0].startswith((_FLUX, _ARGO, _HOOKS[1])))
    return {(key, one.strip().lower()) for key, text in found for one in text.split(",")}


def is_replaceable(obj: Object) -> bool:
    """Only a Job is, because it holds no data."""
    return obj.KIND == "Job" and bool(_marks(obj) & (_REPLACE | _DURING_SYNC))


def is_due_again(obj: Object, stored: Object | None) -> bool:
    """Whether it is a sync hook of Argo CD that has finished or is gone. One that runs goes on."""
    ended = stored.status.conditions if isinstance(stored, Job) else ()
    has_ended = any(c.type in ("Complete", "Failed") and c.status == "True" for c in ended)
    return (has_ended or stored is None) and obj.KIND == "Job" and bool(_marks(obj) & _EACH_SYNC)


def left_alone(obj: Object, stored: Object | None) -> str:
    """The mark for which the object is not written, or ""."""
    own = _marks(obj)
    found = (own | _marks(stored)) & _NEVER | (own & _ONCE if stored else set())
    if not own & _DURING_SYNC:  # Such a hook may clean up after a failure or a deletion.
        found |= {mark for mark in own if mark[0] in _HOOKS}
    return ": ".join(min(found)) if found else ""


def warnings(
    objects: Iterable[Object], find: Callable[[ObjectKey], Object | None]
) -> Iterator[str]:
    found: dict[str, list[ObjectKey]] = {}
    for obj in objects:
        if mark := left_alone(obj, find(obj.key)):
            found.setdefault(f"not applied because of the mark {mark}", []).append(obj.key)
            continue
        for key, value in sorted(_marks(obj) - _MET - (_REPLACE if obj.KIND == "Job" else set())):
            text = f"{key} has no effect" if key != _OPTIONS else f"{key}: {value} has no effect"
            if (key, value) in _REPLACE:
                text += ", as only a Job is replaced"
            elif key in _HOOKS or key.endswith(("/sync-wave", "-weight")):
                text = f"{key} sets no order, as a commit is applied at once"
                if key in _HOOKS and obj.KIND == "Job" and not _marks(obj) & _EACH_SYNC:
                    text += ", and the Job runs again only when it changes"
            found.setdefault(text, []).append(obj.key)
    for text, (first, *more) in found.items():
        yield f"{first}{f' and {len(more)} more' if more else ''}: {text}"

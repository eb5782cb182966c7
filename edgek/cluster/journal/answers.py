"""What one journal answers, and how the answers of all hosts become one. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from edgek.cluster.journal import bounds
from edgek.cluster.journal.clock import KEEP_MS, Reading
from edgek.cluster.journal.occurrence import Gap, GapCause, Past, Subject
from edgek.cluster.journal.records import Entry, Held, Kept, Loss, Question, Record

_CAUSES = {cause.value: cause for cause in GapCause}


def lasting(found: Sequence[Record], running_ms: int) -> list[Kept]:
    """Return the records that have not expired."""
    return [it for it in found if isinstance(it, Kept) and running_ms - it.kept_ms <= KEEP_MS]


def select(kept: Sequence[Kept], question: Question, boot_ms: int, now: Reading) -> list[Record]:
    """Return one journal's answer: what is recent by its wall time, or else by its age.

    An age is exact within this boot. Otherwise it lacks the time for which the host was off."""
    young_from_ms = boot_ms + now.uptime_ms - question.ago_ms
    since_ms = min(question.since_ms, now.wall_ms - question.ago_ms)

    def is_asked(it: Kept) -> bool:
        if question.namespace and it.namespace not in ("", question.namespace):
            return False
        if (it.last_at_ms if isinstance(it, Entry) else it.until_ms) >= question.since_ms:
            return True
        return it.kept_ms >= young_from_ms and (it.kept_ms >= boot_ms or it.latest_ms >= since_ms)

    held = {it.host: it.last_at_ms for it in kept if isinstance(it, Entry)}
    return [*(Held(host, at_ms) for host, at_ms in held.items()), *filter(is_asked, kept)]


def merge(
    question: Question,
    answers: Mapping[str, Sequence[Record]],
    silent: Mapping[str, GapCause],
    namespaces: Mapping[str, str],
) -> Past:
    """`answers` and `silent` are by host, and `namespaces` has the uid of each that exists."""

    def is_current(record: Kept) -> bool:
        return namespaces.get(record.namespace) == record.namespace_uid

    found = [record for answer in answers.values() for record in answer]
    entries = bounds.distinct(it for it in found if isinstance(it, Entry) and is_current(it))
    losses = _losses(answers, is_whole=set(silent.values()) <= {GapCause.OLDER_RELEASE})
    gaps = [
        *_of_silent(silent, [it for it in found if isinstance(it, Held)]),
        *(_gap(it) for it in losses if is_current(it) and it.cause in _CAUSES),
    ]
    if question.ago_ms > KEEP_MS:
        until = (question.since_ms + question.ago_ms - KEEP_MS) / 1000
        gaps.append(Gap(host="", cause=GapCause.EXPIRED, until=until))
    return Past(tuple(map(Entry.occurrence, entries)), tuple(dict.fromkeys(gaps)))


def _of_silent(silent: Mapping[str, GapCause], held: Sequence[Held]) -> Iterator[Gap]:
    for host, cause in sorted(silent.items()):
        copied = [it.last_at_ms for it in held if it.host == host]
        if copied and cause is not GapCause.OLDER_RELEASE:
            yield Gap(host=host, cause=GapCause.COPY_ONLY, since=max(copied) / 1000)
        else:
            yield Gap(host=host, cause=cause)


def _losses(answers: Mapping[str, Sequence[Record]], *, is_whole: bool) -> Iterator[Loss]:
    """Yield the losses that no other journal makes up for.

    `is_whole` says that every journal has answered. A copy may have gone to any of them."""
    by_keeper = {
        keeper: [it for it in answer if isinstance(it, Loss)]
        for keeper, answer in sorted(answers.items())
    }
    for keeper, losses in by_keeper.items():
        for loss in losses:
            if loss.host != keeper and loss.host in answers:
                continue  # Only the copy was trimmed.
            is_copied = is_whole and loss.copy_on in answers
            if not is_copied or any(_was_down_too(loss, it) for it in by_keeper[loss.copy_on]):
                yield loss


def _was_down_too(loss: Loss, other: Loss) -> bool:
    overlaps = other.since_ms <= loss.until_ms and loss.since_ms <= other.until_ms
    return overlaps and other.cause != GapCause.TRIMMED.value


def _gap(loss: Loss) -> Gap:
    owner = Subject(loss.owner_kind, loss.namespace, loss.owner_name, loss.owner_uid)
    return Gap(
        host=loss.host,
        cause=_CAUSES[loss.cause],
        since=loss.since_ms / 1000 if loss.since_ms else None,
        until=loss.until_ms / 1000,
        namespace=loss.namespace,
        owner=owner if loss.owner_kind else None,
    )

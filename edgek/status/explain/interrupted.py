"""What is said about a Job whose pods part-time hosts interrupt. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import indexset
from edgek.api.kinds.job import Job
from edgek.api.remedies.steps import Step, remedy_of
from edgek.controllers.jobs.records import JobRecord
from edgek.controllers.settled import Caution
from edgek.util.humanize import counted

OFTEN = 3  # interruptions of one slot


def warnings(job: Job, record: JobRecord) -> Iterator[Caution]:
    often = sum(1 << slot for slot, count in record.interruptions.items() if count >= OFTEN)
    often &= ~record.succeeded & ~record.abandoned
    if not often or record.verdict is not None or job.spec.suspend:
        return
    work = f"index {indexset.to_text(often)}" if job.spec.is_indexed else "its work"
    text = f"{work} was interrupted three times or more, and may need longer than its host stays on"
    steps = (
        Step("leave its part-time host on until it has finished"),
        Step("create the Job again with a nodeSelector for a full-time host"),
    )
    yield Caution(text, remedy_of(steps), steps=steps)


def why(record: JobRecord) -> Iterator[str]:
    if count := sum(record.interruptions.values()):
        yield f"part-time hosts have caused {counted(count, 'interruption')}"

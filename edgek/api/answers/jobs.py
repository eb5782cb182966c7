"""How far a Job has come. The answer of `why` has it as `progress`."""

from typing import TypedDict


class ResultsPlace(TypedDict):
    claim: str
    folder: str


class JobProgress(TypedDict):
    """The numbers count indexes, or the completions of a Job without indexes, and never pods."""

    uid: str
    end: str  # "Complete", "Failed", or "" while the Job has pods that run
    failure: str  # why the Job has failed, or ""
    total: int
    succeeded: int
    running: int
    starting: int
    copying: int
    queued: int
    delayed: int  # These have failed, and wait for their next try.
    away: int  # Their only pods are on hosts that do not answer.
    failed: int
    unfinished: int  # The Job has ended before these could succeed or fail.
    hosts: list[str]  # of those that run
    absences: list[str]  # why some are away, such as "bench1 is off"
    lastTry: str  # how the latest pod of the delayed ones has failed, or ""
    failedIndexes: str  # the first few, such as "7, 13, 20-22 and 40 more"
    causes: list[str]  # lines that group the failed indexes
    results: ResultsPlace | None
    retry: list[str]  # the words of the command that runs what is left, or none


def counts_of(progress: JobProgress, running: str = "running") -> str:
    """Return a text such as "9 running, 20 queued, 1 failed (7)"."""
    named = f" ({progress['failedIndexes']})" if progress["failedIndexes"] else ""
    counts = {
        running: progress["running"],
        "starting": progress["starting"],
        "copying results": progress["copying"],
        f"held up ({', '.join(progress['absences'])})": progress["away"],
        "queued": progress["queued"],
        "waiting to try again": progress["delayed"],
        "succeeded": progress["succeeded"],
        f"failed{named}": progress["failed"],
        "did not finish": progress["unfinished"],
    }
    return ", ".join(f"{count} {what}" for what, count in counts.items() if count)

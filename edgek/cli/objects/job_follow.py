"""`edgek create job --follow`: shows a Job's log or its progress until it has ended."""

from __future__ import annotations

import sys
import threading
from collections import Counter
from contextlib import suppress
from urllib.parse import urlencode

from edgek.api import codec, results
from edgek.api.document import Doc
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.cli.console import Terminal
from edgek.client import kinds, pods, targets
from edgek.client.causes import cause_lines
from edgek.client.failure import INTERRUPTED, Failure, one_line, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.watching import Deadline, condition_is, until
from edgek.util.humanize import counted, first_few
from edgek.util.selector_text import selector_text

HOSTS_SHOWN = 4
ROTATED_BYTES = 10 << 20  # A longer log may have lost its start, so its length is no position.


def follow(made: Doc) -> None:
    """Return when the Job has succeeded. Raises Failure if it fails, and at Ctrl-C."""
    follower = _Follower(made)
    try:
        follower.run()
    except KeyboardInterrupt:
        hint = f"see it with `edgek why {follower.at}`, or end it with `edgek delete {follower.at}`"
        raise Failure("interrupted, but the Job goes on", hint, code=INTERRUPTED) from None
    finally:
        follower.console.progress(())


def _has_ended(job: Doc) -> bool:
    return condition_is(job, "Complete") or condition_is(job, "Failed")


def _is_at_work(pod: Pod) -> bool:
    """The index of a pod on an unreachable host counts as queued."""
    ready = podstate.ready_condition(pod)
    is_away = ready is not None and ready.status == "Unknown"
    return podstate.is_active(pod) and bool(pod.spec.node_name) and not is_away


class _Follower:
    def __init__(self, made: Doc) -> None:
        self.doc, self.client, self.console = made, Client(), Terminal()
        self.namespace, self.name = made["metadata"]["namespace"], made["metadata"]["name"]
        self.uid, self.flag = made["metadata"]["uid"], targets.namespace_flag(self.namespace)
        self.at = f"job/{self.name}{self.flag}"
        self.is_single = made["spec"].get("completions", made["spec"]["parallelism"]) == 1
        self.printed: Counter[tuple[str, int]] = Counter()  # bytes, by pod and restart
        self.whole: set[tuple[str, int]] = set()
        # A TTL of 0 removes the Job between two polls, so only a watch sees its result.
        self.watch = threading.Thread(target=self._watch, daemon=True)
        self.last = made

    def run(self) -> None:
        self.watch.start()
        for job, its_pods, why in poll(self._read, every_s=0.5 if self.is_single else 2):
            if self.is_single:
                for pod in sorted(its_pods, key=podstate.created_at):
                    self._print_log(pod)
            if _has_ended(self.doc):
                self._conclude(job, its_pods)
                return
            self.console.progress(self._progress(job, its_pods, why))

    def _watch(self) -> None:
        def note(doc: Doc | None) -> bool:
            if doc is None or doc["metadata"]["uid"] != self.uid:
                return True
            self.last = doc
            return False

        with suppress(Failure):  # The polls report it.
            until(Client(), kinds.find("jobs"), self.namespace, self.name, note, Deadline(0))

    def _read(self) -> tuple[Job, list[Pod], Doc]:
        doc, why = None, {}
        with tolerating("NotFound"):
            why = self.client.get(f"/apis/edgek.dev/v1/why/jobs/{self.namespace}/{self.name}")
            doc = self.client.get(kinds.find("jobs").path(self.namespace, self.name))
        if doc is None or doc["metadata"]["uid"] != self.uid:
            self.watch.join(5)
            if not _has_ended(doc := self.last):
                raise Failure(f"{self.at} was deleted before it had ended")
        self.doc = doc
        query = {"labelSelector": selector_text(pods.selector_of(doc))}
        if not self.is_single:  # A large Job keeps thousands of them.
            query["fieldSelector"] = "status.phase!=Succeeded"
        listed = self.client.get(f"{kinds.find('pods').path(self.namespace)}?{urlencode(query)}")
        found: list[Pod] = [codec.structure_as(Pod, pod) for pod in listed["items"]]
        own = [p for p in found if any(r.uid == self.uid for r in p.metadata.owner_references)]
        return codec.structure_as(Job, doc), own, why

    def _print_log(self, pod: Pod) -> None:
        """Print what is new of the first container's log, until that ends or is cut."""
        name = pod.spec.containers[0].name
        status = next((c for c in pod.status.container_statuses if c.name == name), None)
        if status is None or not (status.state.running or podstate.has_exited(status)):
            return
        if (run := (pod.key.name, status.restart_count)) in self.whole:
            return
        path = kinds.find("pods").path(self.namespace, pod.key.name, "log")
        skip = self.printed[run] if self.printed[run] < ROTATED_BYTES else 0
        with suppress(Failure):  # The next poll says why, and tries again.
            for chunk in self.client.stream(f"{path}?follow=true&container={name}").chunks():
                new, skip = chunk[skip:], max(0, skip - len(chunk))
                self.console.progress(())
                sys.stdout.buffer.write(new)
                sys.stdout.buffer.flush()
                self.printed[run] += len(new)
            if podstate.has_exited(status) or self.printed[run] >= ROTATED_BYTES:
                self.whole.add(run)

    def _progress(self, job: Job, its_pods: list[Pod], why: Doc) -> list[str]:
        reached = list(filter(_is_at_work, its_pods))
        copying = sum(map(results.is_copying, reached))
        running = [p for p in reached if p.status.phase == "Running" and not results.is_copying(p)]
        hosts = sorted({pod.spec.node_name or "" for pod in running})
        succeeded = job.status.succeeded or 0
        left = (job.spec.completions or job.desired()) - succeeded - len(reached)
        counts = {
            f"running on {first_few(hosts[:HOSTS_SHOWN], len(hosts))}": len(running),
            "starting": len(reached) - len(running) - copying,
            "copying results": copying,
            "queued": 0 if condition_is(self.doc, "FailureTarget") else left,
            "succeeded": succeeded,
            "failed": job.status.failed or 0,
        }
        text = ", ".join(f"{count} {what}" for what, count in counts.items() if count > 0)
        lines = [f"{self.name}: {text}"] if text and not (self.is_single and running) else []
        settled = why["settled"]
        if why["causes"]:
            return [*lines, *cause_lines(why["causes"])]
        # A change in progress may count seconds down, which would flood a pipe.
        if not job.status.ready and (settled["state"] != "Settling" or self.console.is_live):
            lines.append(one_line(f"{self.name}: {settled['reason']}"))
        return lines

    def _conclude(self, job: Job, its_pods: list[Pod]) -> None:
        succeeded, total = job.status.succeeded or 0, job.spec.completions
        share = f"all {total}" if succeeded == total else counted(succeeded, "pod")
        where, declared = "", job.spec.template.spec.results
        if declared and (succeeded or any(map(results.copied_to, its_pods))):
            claim, folder = declared.claim_name, results.job_folder(job)
            where = (
                f"The files and logs are in the volume {claim}, under {folder}.\n"
                f"  To fetch them: edgek volume cp {claim}:/{folder} .{self.flag}"
            )
        if failed := get_condition(job.status.conditions, "Failed"):
            some = f", after {share} had succeeded" if succeeded else ""
            message = f"{self.name} has failed{some}: {one_line(failed.message or '')}. {where}"
            raise Failure(message.rstrip(), f"find out why: edgek why {self.at}")
        result = "succeeded" if self.is_single else f"{share} succeeded"
        self.console.note(f"{self.name}: {result}. {where}".rstrip())

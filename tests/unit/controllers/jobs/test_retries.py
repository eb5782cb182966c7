"""A Job's own arguments for each index, and what is left of it after its retries."""

from attrs import evolve

from edgek.api.codec import unstructure
from edgek.api.kinds.job import Job
from edgek.controllers.jobs import retries
from edgek.controllers.jobs.pods import slot_of
from edgek.host.mounts.variables.expansion import expand
from tests.support.benches.controllerkit import Bench
from tests.support.objects.jobkit import (
    COMPLETE,
    active,
    conditions,
    end,
    job_doc,
    job_of,
    report_copy,
    results_doc,
    running,
    start,
)

FOUR = {"each": ["a", "b", "c", "d"], "parallelism": 4}


def due(bench, name="work"):
    return retries.due(job_of(bench, name), bench.snapshot.list(Job), bench.pods())


def retry(bench, name="work"):
    new = retries.new_retry(job_of(bench, name), bench.snapshot.list(Job), due(bench, name))
    start(bench, {key: value for key, value in unstructure(new).items() if key != "status"})
    return new.key.name


def end_index(bench, index, code):
    end(bench, next(pod for pod in active(bench) if slot_of(pod) == index), code)


def test_a_line_reaches_the_entrypoint_as_it_is_written():
    (pod,) = active(running(each=["$(A) '$$(A) $$' $"]))
    (container,) = pod.spec.containers
    assert not container.command
    assert [expand(word, {"A": "no"}) for word in container.args] == ["$(A)", "$$(A) $$", "$"]


def test_a_running_job_gives_only_its_failed_indexes_to_a_retry():
    bench = running(**FOUR, backoffLimitPerIndex=0)
    end_index(bench, 0, 0)
    end_index(bench, 2, 1)
    assert due(bench) == 0b0100
    name = retry(bench)
    assert (due(bench), sorted(map(slot_of, active(bench)))) == (0, [1, 2, 3])
    end_index(bench, 2, 0)
    end_index(bench, 3, 1)
    assert conditions(job_of(bench, name)) == COMPLETE
    assert due(bench) == due(bench, name) == 0b1000
    assert retries.still_failed(job_of(bench), bench.snapshot.list(Job)) == 0b1000


def test_a_failed_job_gives_what_it_never_started_but_not_what_copies():
    bench = Bench()
    start(bench, results_doc(**FOUR | {"parallelism": 2}, backoffLimit=0))
    report_copy(bench, next(p for p in active(bench) if slot_of(p) == 0), "False", "Waiting")
    end_index(bench, 1, 1)
    assert due(bench) == 0b1110


def test_a_work_queue_is_retried_as_a_whole():
    bench = running(parallelism=2, backoffLimit=0)
    end_index(bench, 1, 0)
    end_index(bench, 0, 1)
    name = retry(bench)
    for pod in active(bench):
        end(bench, pod)
    assert (job_of(bench, name).status.succeeded, due(bench)) == (2, 0)


def test_the_retries_of_an_earlier_job_of_that_name_do_not_count():
    bench = running(backoffLimit=0)
    end_index(bench, 0, 1)
    retry(bench)
    end_index(bench, 0, 0)
    job, jobs = job_of(bench), bench.snapshot.list(Job)
    again = evolve(job, metadata=evolve(job.metadata, uid="another"))
    assert (retries.still_failed(job, jobs), retries.still_failed(again, jobs)) == (0, 1)
    assert retries.new_retry(again, jobs, 1).key.name == "work-retry-2"


def test_the_longest_name_can_be_retried():
    bench = Bench()
    start(bench, job_doc("a" * 61, each=["a"], backoffLimit=0))
    end_index(bench, 0, 1)
    assert retry(bench, "a" * 61).endswith("a-retry-1")
    assert len(active(bench)) == 1

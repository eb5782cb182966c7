"""The steps for a Job that cannot start are ones that an editor can take."""

from edgek.api.pod import ContainerState, ContainerStateWaiting, ContainerStatus
from edgek.api.remedies.steps import edgek
from edgek.status.behaviours import registry
from tests.support.benches.controllerkit import Bench
from tests.support.objects.jobkit import active, job_doc, job_of, start

AGAIN = "`edgek delete job/work`, then create or apply it again"


def started(**container):
    bench, doc = Bench(), job_doc()
    doc["spec"]["template"]["spec"]["containers"][0].update(container)
    start(bench, doc)
    return bench


def steps(bench):
    return registry.settled(job_of(bench), bench.snapshot, bench.now + 120).steps


def test_a_mistyped_image_is_looked_up_and_only_an_administrator_is_told_to_add_one():
    bench = started(image="localhost/helo:1")
    waiting = ContainerStateWaiting(reason="ErrImagePull", facts={"problem": "Missing"})
    status = ContainerStatus(name="c", state=ContainerState(waiting=waiting))
    bench._status(active(bench)[0], ready=False, phase="Pending", container_statuses=(status,))
    bench.settle()

    first, *others = steps(bench)
    assert first.command == edgek("image", "ls")
    assert first.text().endswith(AGAIN)
    assert ["as an administrator" in step.text() for step in others] == [True, True]


def test_a_request_that_no_host_meets_needs_no_file_to_be_corrected():
    first = steps(started(resources={"requests": {"cpu": "500"}}))[0]
    assert first.text().endswith(f"lower its requests: {AGAIN}")

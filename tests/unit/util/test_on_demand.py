import trio
from trio.testing import wait_all_tasks_blocked

from edgek.util.tasks.on_demand import OnDemand


async def test_the_first_user_builds_the_part_and_starts_its_task(nursery):
    part, running = OnDemand(object), []

    async def task():
        running.append(await part.wait(trio.sleep_forever))

    nursery.start_soon(task)
    await wait_all_tasks_blocked()
    assert (part.built, running) == (None, [])
    first = part.get()
    await wait_all_tasks_blocked()
    assert running == [first] == [part.get()]


async def test_a_task_that_begins_after_the_first_use_does_not_wait():
    part = OnDemand(object)
    assert part.get() is await part.wait(trio.sleep_forever)


async def test_the_part_is_built_when_it_is_needed():
    part = OnDemand(object)
    assert await part.wait(trio.sleep, 0) is part.built is not None

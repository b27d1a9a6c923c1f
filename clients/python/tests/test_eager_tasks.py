"""Workers on an event loop that uses asyncio's eager task factory."""

import asyncio
import contextlib
import traceback

from conftest import until, working

import jobq


@contextlib.contextmanager
def eager():
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    yield


def test_jobs_that_never_suspend_do_not_nest(db, queue, jobs):
    depths = set()

    @jobq.job(queue=queue)
    async def quick():
        depths.add(sum(1 for _ in traceback.walk_stack(None)))

    quick.enqueue_many(db, [None] * 200)
    with working(quick, lifespan=eager, queues={queue: 1}):
        until(lambda: len(depths) > 1 or jobs.ended())
        assert len(depths) == 1
        assert jobs.states() == ["completed"] * 200


def test_parallel_steps_and_bulk_handlers_work(db, queue, jobs):
    @jobq.job_many(queue=queue, size=2, wait=0)
    async def double(numbers):
        return [2 * number for number in numbers]

    @jobq.job(queue=queue)
    async def workflow(_, job):
        numbers = await asyncio.gather(job.step("a", lambda: 1), job.step("b", lambda: 2))
        async with asyncio.TaskGroup() as tasks:
            for step in [job.step(name, lambda: None) for name in "cd"]:
                tasks.create_task(step)
        return await job.run_many("double", double, numbers)

    workflow.enqueue(db, None)
    with working(workflow, double, lifespan=eager):
        until(lambda: jobs.column("state")[0] in ("completed", "dead"))
    assert jobs.column("result")[0] == [2, 4]

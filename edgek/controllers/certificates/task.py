"""Does the slow jobs of the controllers: keys are made in a thread, and ACME in a process."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

import trio
from attrs import evolve

from edgek.controllers.certificates import signing
from edgek.controllers.certificates.acme import process
from edgek.controllers.certificates.acme.model import AcmeFailed, AskRenewal, Order, Register
from edgek.controllers.certificates.attempts import Failure

log = logging.getLogger(__name__)

ORDERS_MAX = 3  # at a time; each is a process, which mostly waits
Job = signing.Issue | Register | AskRenewal


class Jobs:
    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._orders = trio.CapacityLimiter(ORDERS_MAX)
        self._questions, self._thread = trio.CapacityLimiter(1), trio.CapacityLimiter(1)

    def perform(self, job: Job, done: Callable[[object], None]) -> None:
        self._nursery.start_soon(self._report, job, done)

    async def _report(self, job: Job, done: Callable[[object], None]) -> None:
        try:
            done(await self._do(job))
        except AcmeFailed as error:
            done(Failure(error.message, error.hint, error.retry_after_s))
        except signing.REFUSALS as error:
            done(Failure(f"cannot make the certificate: {error}"))
        except Exception as bug:  # One certificate must not stop the agent.
            log.exception("certificate.bug")
            done(Failure(f"edgek has a bug, and logged it: {type(bug).__name__}"))

    async def _do(self, job: Job) -> object:
        if isinstance(job, Register):
            async with self._orders:
                return await process.run(job)
        if isinstance(job, AskRenewal):
            async with self._questions:
                return await process.run(job)
        spec, signer, run = job.spec, job.signer, trio.to_thread.run_sync
        key = await run(signing.key_for, spec, job.old_key, limiter=self._thread)
        if not isinstance(signer, Order):
            return await run(signing.sign, spec, key, signer, time.time(), limiter=self._thread)
        csr = await run(signing.request, spec, signer.solvers, key)
        async with self._orders:
            issued = await process.run(evolve(signer, csr=csr))
        return signing.Bundle(issued.chain, key, warnings=issued.warnings)

"""Answers a request whose work takes longer than a client waits in silence."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import orjson
import trio

from edgek.api.document import Document
from edgek.errors import EdgekError
from edgek.server.http.messages import Answer, Reply, Send, Stream
from edgek.util import progress

KEEP_ALIVE_S = 5.0


async def slow_answer(work: Callable[[], Awaitable[Document]]) -> Answer:
    """Answer with the JSON that `work` returns, or with its error under "problem". A client that
    does not follow the progress gets white space meanwhile."""
    answer = dict[str, Any]()
    done = trio.Event()

    async def fill_answer() -> None:
        try:
            answer.update(await progress.with_warnings(work()))
        except (EdgekError, OSError) as error:
            answer["problem"] = str(error)
        done.set()

    async def produce(send: Send) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fill_answer)
            while not done.is_set():
                await send(b"\n")
                with trio.move_on_after(KEEP_ALIVE_S):
                    await done.wait()
        await send(orjson.dumps(answer))

    if not progress.is_followed():
        return Stream(produce)
    with progress.step(""):
        await fill_answer()
    return Reply.json(answer)

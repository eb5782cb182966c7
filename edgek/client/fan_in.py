"""Merges several blocking streams, each read by a thread.

Only the caller writes the output, so a closed pipe ends the command and not just one thread.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Iterator, Sequence

PIECES_MAX = 100  # The readers block when this many pieces are waiting.


def merged[T: (str, bytes)](streams: Sequence[Iterator[T | Iterator[T]]]) -> Iterator[T]:
    """Yield pieces until all streams have ended. A piece that is a stream is merged too. The first
    error of any stream is raised."""
    pieces: queue.Queue[T | Iterator[T] | BaseException | None] = queue.Queue(PIECES_MAX)

    def read(stream: Iterator[T | Iterator[T]]) -> None:
        try:
            for piece in stream:
                pieces.put(piece)
            pieces.put(None)
        except Exception as error:
            pieces.put(error)

    for stream in streams:
        threading.Thread(target=read, args=(stream,), daemon=True).start()
    left = len(streams)
    while left:
        item = pieces.get()
        if isinstance(item, BaseException):
            raise item
        if item is None:
            left -= 1
        elif isinstance(item, Iterator):
            left += 1
            threading.Thread(target=read, args=(item,), daemon=True).start()
        else:
            yield item

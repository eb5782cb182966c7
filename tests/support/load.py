"""Open-loop HTTP load: so many new connections a second, whatever the answers do.

Run as a program inside a host (`python -m tests.support.load URL --rate 500 --seconds 20`); prints
one JSON object {"sent", "ok", "failed", "errors": {words: count}, "p50_ms", "p99_ms",
"max_ms", "bodies": {text: count}, "failed_s": [first, last]}. A request fails when it is refused,
reset, times out or is not answered with 200. It stops by itself, and sooner (after the request
under way) on SIGTERM.
"""

from __future__ import annotations

import argparse
import json
import signal
import statistics
import time
from collections import Counter

import trio

REQUEST_TIMEOUT_S = 3.0  # longer than one lost SYN; slower than this is lost to a person


async def one(host: str, port: int, path: str, errors: Counter, times: list, bodies: Counter):
    """Return whether the request succeeded."""
    began = time.perf_counter()
    try:
        with trio.fail_after(REQUEST_TIMEOUT_S):
            stream = await trio.open_tcp_stream(host, port)
            async with stream:
                await stream.send_all(
                    f"GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode()
                )
                answer = b""
                while chunk := await stream.receive_some(65536):
                    answer += chunk
    except (OSError, trio.BrokenResourceError, trio.TooSlowError) as error:
        errors[words(error)] += 1
        return False
    if not answer.startswith((b"HTTP/1.1 200", b"HTTP/1.0 200")):
        errors[f"answer: {answer[:40]!r}"] += 1
        return False
    times.append((time.perf_counter() - began) * 1000)
    bodies[answer.partition(b"\r\n\r\n")[2].decode(errors="replace").strip()] += 1
    return True


def words(error: BaseException) -> str:
    """The innermost cause: what the kernel said."""
    while error.__cause__ is not None or isinstance(error, BaseExceptionGroup):
        inner = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__
        assert inner is not None
        error = inner
    return f"{type(error).__name__}: {error}"[:80]


async def run(host: str, port: int, path: str, rate: float, seconds: float) -> dict:
    errors, times, bodies = Counter(), [], Counter()
    sent, late_s = 0, 0.0
    stop = trio.Event()
    failed_s = []

    async def send(at_s):
        if not await one(host, port, path, errors, times, bodies):
            failed_s.append(round(at_s, 3))

    async def watch_signals(task_status=trio.TASK_STATUS_IGNORED):
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            task_status.started()
            async for _ in signals:
                stop.set()

    async with trio.open_nursery() as outer:
        await outer.start(watch_signals)
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            while not stop.is_set() and sent < rate * seconds:
                due = began + sent / rate
                await trio.sleep_until(due)  # a turn for the others, also when it is late
                late_s = max(late_s, trio.current_time() - due)
                nursery.start_soon(send, due - began)
                sent += 1
        outer.cancel_scope.cancel()
    times.sort()
    return {
        "sent": sent,
        "ok": len(times),
        "failed": sum(errors.values()),
        "late_ms": round(late_s * 1000),  # much of it: this machine had no time for the load
        "errors": dict(errors),
        "failed_s": [min(failed_s), max(failed_s)] if failed_s else [],
        "p50_ms": round(statistics.median(times), 2) if times else None,
        "p99_ms": round(times[int(len(times) * 0.99)], 2) if times else None,
        "max_ms": round(times[-1], 2) if times else None,
        "bodies": dict(bodies),
    }


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("url", help="http://ADDRESS[:PORT]/PATH")
    parser.add_argument("--rate", type=float, default=500)
    parser.add_argument("--seconds", type=float, default=10)
    args = parser.parse_args()
    rest = args.url.removeprefix("http://")
    where, _, path = rest.partition("/")
    host, _, port = where.partition(":")
    print(json.dumps(trio.run(run, host, int(port or 80), "/" + path, args.rate, args.seconds)))


if __name__ == "__main__":
    main()

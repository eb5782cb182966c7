"""`edgek compose logs`, and the output of services for an attached `up`.

A host keeps the logs of a container's last two runs. Each line is requested with its time, so that
a reader can go on after a restart or a lost connection without repeating a line. A burst of lines
shares one time, so the reader also counts the lines that it has read of the last time. That time
only names the line to the host: after the clock has gone back, later lines have earlier times.
"""

from __future__ import annotations

import math
import queue
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from datetime import UTC, datetime
from itertools import chain, dropwhile
from typing import NamedTuple
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.compose import services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.services import Container, Service
from edgek.cli.output.formats import warn
from edgek.client import durations
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.projects.compose.names import dns_name
from edgek.util.classes import define, evolve

TICK_S = 0.2  # how often a follower asks whether it is done
REFRESH_S = 3.0  # It lists the services this often even if no pod has changed.
RECONNECT_S = 60.0  # An agent that restarts is back within this time.
RESTART_S = 3.0  # `logs -f` waits this long for services to return after the last has ended.
LINES_WAITING_MAX = 1000
MARKS_MAX = 4  # logs of one container in which a reader remembers its place
_AFTER = b"after "  # begins the line in which the host says where the log goes on
_COLOURS = (36, 33, 32, 35, 34)
_NO_LOG = ("BadRequest", "NotFound")  # The container has not run yet, or its pod is gone.


class Style(NamedTuple):
    prefix: bool = True
    colour: bool = True  # if the terminal and --ansi allow it
    timestamps: bool = False


class Span(NamedTuple):
    """Which lines to print. The times are seconds since 1970."""

    since: float = 0.0
    until: float = math.inf
    tail: int | None = None


class Line(NamedTuple):
    container: Container
    at: float
    text: bytes


def _moment(_ctx: click.Context, _param: click.Parameter, text: str | None) -> float | None:
    """Parse a Unix time, an age such as 10m, or a date, which is local unless it has a zone."""
    if not text:
        return None
    try:
        if text.replace(".", "", 1).isdecimal():
            return datetime.fromtimestamp(float(text), UTC).timestamp()
        if text[-1] in "dhms":
            return time.time() - durations.seconds(text)
        return datetime.fromisoformat(text).timestamp()
    except Failure, OSError, OverflowError, ValueError:
        raise click.BadParameter("expected a time such as 42m or 2026-01-31T08:00:00Z") from None


def _line_count(_ctx: click.Context, _param: click.Parameter, text: str) -> int | None:
    if text in ("all", "-1"):
        return None
    if not text.isdecimal() or len(text) > 9:
        raise click.BadParameter("expected a number of lines, or all")
    return int(text)


@click.command()
@services.arguments
@click.option("-f", "--follow", "follows", is_flag=True, help="Keep printing new lines.")
@click.option(
    "-n", "--tail", metavar="N", default="all", callback=_line_count, help="Only the last N lines."
)
@click.option("-t", "--timestamps", is_flag=True, help="Start each line with its time.")
@click.option("--since", metavar="TIME", callback=_moment, help="From 42m ago, or from a date.")
@click.option("--until", metavar="TIME", callback=_moment, help="Up to 42m ago, or up to a date.")
@click.option("--index", type=click.IntRange(0), default=0, metavar="N", help="Only replica N.")
@click.option("--no-log-prefix", is_flag=True, help="Omit the containers' names.")
@click.option("--no-color", is_flag=True, help="Use no colours.")
@click.pass_obj
def logs(
    context: ComposeContext,
    names: tuple[str, ...],
    follows: bool,
    tail: int | None,
    timestamps: bool,
    since: float | None,
    until: float | None,
    index: int,
    no_log_prefix: bool,
    no_color: bool,
) -> None:
    """Print the output of services since their containers were created.

    -f follows restarts and new containers, and ends three seconds after the last service.
    """
    if index and len(names) != 1:
        raise Failure("--index requires one service to be selected")
    chosen = services.chosen(context, names)
    containers = _containers(chosen, index)
    if index and not containers:
        raise Failure(f'service "{names[0]}" is not running container #{index}')
    for service in chosen:
        if service.is_stopped and not service.containers:
            warn(f"{service.name} is stopped and has no container, so it has no log")
    printer = _Printer(context, Style(not no_log_prefix, not no_color, timestamps))
    span = Span(since or 0.0, until or math.inf, tail)
    if follows:
        _Follower(context, names, printer, span, index).run(_end_of(span))
    else:
        _print_once(context, containers, printer, span)


def follow(
    context: ComposeContext,
    names: Sequence[str],
    style: Style,
    *,
    since: float | None = None,
    until: Callable[[list[Service]], bool],
) -> None:
    """Print the output of the named services, or of all, until `until` is true of them."""
    _Follower(context, names, _Printer(context, style), Span(since or 0.0)).run(until)


def print_one_off(context: ComposeContext, container: Container, given: Doc) -> None:
    """Print the log of a `run`, which never restarts, with the parameters of `logs`."""
    printer = _Printer(context, Style(prefix=False, timestamps=given["timestamps"]))
    printer.make_room([container])
    log = _Log(container, Span(given["since"] or 0.0, given["until"] or math.inf, given["tail"]))
    printer.write(log.history(context.client))
    for line in log.unread(context.client, follow="true") if given["follows"] else ():
        printer.write([line])


def last_lines(context: ComposeContext, container: Container, count: int = 10) -> list[str]:
    """Return the end of a container's log, or nothing if the log cannot be read."""
    with suppress(Failure):
        lines = _Log(container, Span(tail=count)).history(context.client)
        return [line.text.decode(errors="replace") for line in lines]
    return []


def _containers(chosen: Sequence[Service], index: int) -> list[Container]:
    """Return the services' containers of that number, or with 0 all of them."""
    return [
        container
        for service in chosen
        for number, container in enumerate(service.containers, 1)
        if index in (0, number)
    ]


def _print_once(
    context: ComposeContext, containers: Sequence[Container], printer: _Printer, span: Span
) -> None:
    """Print each log that can be read, and then raise Failure for the others."""
    printer.make_room(containers)
    errors = []
    for container in containers:
        try:
            printer.write(_Log(container, span).history(context.client))
        except Failure as failure:
            errors.append(f"{container.service}: {failure}")
    if errors:
        raise Failure("\n".join(errors))


def _end_of(span: Span) -> Callable[[list[Service]], bool]:
    """Return the test that ends `logs -f`: --until has passed, or all services have ended."""
    alive_at = -math.inf

    def is_over(chosen: list[Service]) -> bool:
        nonlocal alive_at
        if not all(service.has_ended for service in chosen):
            alive_at = time.monotonic()
        return time.time() > span.until or time.monotonic() > alive_at + RESTART_S

    return is_over


class _Printer:
    """Writes lines to standard output, as in `web-1  | text`."""

    def __init__(self, context: ComposeContext, style: Style) -> None:
        self._project = context.name
        self._style = style
        may_colour = options.colours() if context.ansi == "auto" else context.ansi == "always"
        self._is_coloured = style.colour and may_colour
        self._prefixes: dict[str, bytes] = {}

    def make_room(self, containers: Iterable[Container]) -> None:
        """Give these containers and the earlier ones prefixes of equal width."""
        names = [*self._prefixes, *(container.name for container in containers)]
        labels = {name: name.removeprefix(f"{self._project}-") for name in names}
        width = max(map(len, labels.values()), default=0)
        for number, (name, label) in enumerate(labels.items()):
            prefix = f"{label:<{width}}  | "
            if self._is_coloured:
                prefix = f"\033[{_COLOURS[number % len(_COLOURS)]}m{prefix}\033[0m"
            self._prefixes[name] = prefix.encode() if self._style.prefix else b""

    def write(self, lines: Iterable[Line]) -> None:
        output = sys.stdout.buffer
        for line in lines:
            head = self._prefixes[line.container.name]
            if self._style.timestamps:
                head += f"{datetime.fromtimestamp(line.at, UTC):%Y-%m-%dT%H:%M:%S.%f}000Z ".encode()
            output.write(head + line.text + b"\n")
        output.flush()


@define
class _Mark:
    """The last line that was read of one log."""

    stamp: bytes = b""
    at: float = 0.0
    count: int = 0  # of the lines in a row with that stamp


class _Log:
    """Reads one container's log, and remembers how far. Its methods raise Failure."""

    def __init__(self, container: Container, span: Span) -> None:
        self.container = container
        self._span = span
        self._since = span.since  # until a line has reached it
        self._marks: deque[_Mark] = deque(maxlen=MARKS_MAX)  # the one used last comes last

    def history(self, client: Client) -> Iterable[Line]:
        """Return the lines so far."""
        tail = self._span.tail
        if tail is None:
            return self.unread(client)
        # Even for a tail of 0, the last line tells where to go on.
        count = max(tail, 1)
        lines: deque[Line] = deque(maxlen=tail)
        for query in self._queries():
            last = list(self._read(client, query | {"tailLines": str(count)}))
            if last and last[0].at == last[-1].at:  # A burst has to be counted from its first line.
                self._marks[-1].count = 0
                last = list(deque(self._read(client, query), maxlen=count))
            lines += last
        return lines

    def unread(self, client: Client, **query: str) -> Iterator[Line]:
        """Yield the new lines. Those of a container that was just created anew come first."""
        for run in self._queries():
            yield from self._read(client, query | run)

    def _queries(self) -> list[dict[str, str]]:
        last = self.container.status.get("lastState", {}).get("terminated", {}).get("containerID")
        is_one_log = last is not None and last == self.container.status.get("containerID")
        return [{"previous": text} for text in (("false",) if is_one_log else ("true", "false"))]

    def _read(self, client: Client, query: dict[str, str]) -> Iterator[Line]:
        """Yield the new lines of one log."""
        mark = _Mark()
        stamped = _stamped(self._request(client, query))
        first = next(stamped, None)
        if first is None:
            return
        if self._marks and first.text.startswith(_AFTER) and not first.stamp:
            stamp = first.text.removeprefix(_AFTER)
            mark = next((known for known in self._marks if known.stamp == stamp), mark)
            new = _after(evolve(mark), stamped) if mark.stamp else stamped
        else:  # It is the first read, or the host's release can only go by the time.
            start = max(((known.at, known.count) for known in self._marks), default=(0.0, 0))
            new = dropwhile(lambda line: (line.at, line.number) <= start, chain([first], stamped))
        for line in new:
            mark.stamp, mark.at, mark.count = line.stamp, line.at, line.number
            if not self._marks or self._marks[-1] is not mark:
                self._marks = deque((m for m in self._marks if m is not mark), MARKS_MAX)
                self._marks.append(mark)
            if self._since <= line.at <= self._span.until:
                self._since = 0.0
                yield Line(self.container, line.at, line.text)

    def _request(self, client: Client, query: dict[str, str]) -> Iterator[bytes]:
        """Yield the raw lines of one run, if it has a log."""
        fixed = {"container": self.container.container, "timestamps": "true", "kept": "never"}
        pairs = [*(query | fixed).items(), *(("after", m.stamp.decode()) for m in self._marks)]
        if (since := max((mark.at for mark in self._marks), default=self._since)) > 1:
            pairs.append(("sinceTime", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(since - 1))))
        meta = self.container.pod["metadata"]
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}/log"
        with tolerating(*_NO_LOG):
            yield from client.stream(f"{path}?{urlencode(pairs)}", "text/plain").lines()


class _Stamped(NamedTuple):
    stamp: bytes
    at: float
    number: int  # among the lines in a row with that stamp, from 1
    text: bytes


def _stamped(raw_lines: Iterable[bytes]) -> Iterator[_Stamped]:
    """The rest of a line that the container's other stream has interrupted has no time of its
    own, and gets that of the line before it."""
    line = _Stamped(b"", 0.0, 0, b"")
    for raw in raw_lines:
        stamp, at, text = line.stamp, line.at, raw
        word, _, rest = raw.partition(b" ")
        if word[10:11] == b"T":
            with suppress(ValueError):
                stamp, at, text = word, datetime.fromisoformat(word.decode()).timestamp(), rest
        line = _Stamped(stamp, at, line.number + 1 if stamp == line.stamp else 1, text)
        yield line


def _after(mark: _Mark, lines: Iterator[_Stamped]) -> Iterator[_Stamped]:
    """Skip the lines up to the mark, which is among them."""
    burst = dropwhile(lambda line: line.stamp != mark.stamp, lines)
    return dropwhile(lambda line: line.stamp == mark.stamp and line.number <= mark.count, burst)


class _Reader:
    """Follows one container's log in a thread, which lasts as long as the container's run."""

    def __init__(self, log: _Log, lines: queue.Queue[Line]) -> None:
        self.log = log
        self.thread = threading.Thread()
        self._lines = lines
        self._client = Client()
        self._status_read: object = None  # the container's status when its log was last opened
        self._is_failing = False

    def resume(self, container: Container) -> None:
        """Start the thread, unless it runs or the container cannot have written more."""
        is_read = container.status == self._status_read and container.state != "running"
        if self.thread.is_alive() or (is_read and not self._is_failing):
            return
        self.log.container = container
        self._status_read = container.status
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def abort(self) -> None:
        self._is_failing = True  # This failure needs no warning.
        with suppress(OSError):  # The thread has just closed it.
            self._client.abort()

    def _read(self) -> None:
        try:
            with closing(self._client):
                for line in self.log.unread(self._client, follow="true"):
                    self._lines.put(line)
            self._is_failing = False
        except Failure as failure:
            if not self._is_failing:
                warn(f"the log of {self.log.container.service} is interrupted: {failure.message}")
            self._is_failing = True


class _Follower:
    """Prints the logs of services as they grow, also those of later runs and pods.

    Only the calling thread prints, so that a closed pipe ends the command."""

    def __init__(
        self,
        context: ComposeContext,
        names: Sequence[str],
        printer: _Printer,
        span: Span,
        index: int = 0,
    ) -> None:
        self._context = context
        self._wanted = {dns_name(name) for name in names}
        self._printer = printer
        self._span = span
        self._index = index
        self._services: list[Service] = []
        self._readers: dict[str, _Reader] = {}
        self._lines: queue.Queue[Line] = queue.Queue(LINES_WAITING_MAX)
        self._watch = threading.Thread()
        self._watch_client = Client()
        self._refresh_at = 0.0
        self._answered_at = -math.inf

    def run(self, until: Callable[[list[Service]], bool]) -> None:
        try:
            self._refresh()
            self._span = self._span._replace(tail=None)  # Later containers are printed whole.
            while True:
                self._print_for(TICK_S)  # This comes first, since `until` may report an exit.
                if until(self._services):
                    break
                if time.monotonic() >= self._refresh_at:
                    self._refresh()
            self._print_rest()
        finally:
            self._abort()

    def _refresh(self) -> None:
        """List the services, and read each log that may have grown. Raises Failure."""
        self._refresh_at = time.monotonic() + REFRESH_S
        try:
            listed = services.listed(self._context)
        except Failure:
            if time.monotonic() > self._answered_at + RECONNECT_S:
                raise
            return
        self._answered_at = time.monotonic()
        self._services = [s for s in listed if not self._wanted or s.container in self._wanted]
        containers = _containers(self._services, self._index)
        self._printer.make_room(containers)
        for container in containers:
            self._reader_of(container).resume(container)
        if not self._watch.is_alive():
            self._watch = threading.Thread(target=self._refresh_on_changes, daemon=True)
            self._watch.start()

    def _reader_of(self, container: Container) -> _Reader:
        """Return a container's reader. A new reader starts behind the tail, which is printed."""
        key = f"{container.pod['metadata']['uid']}/{container.container}"
        if key not in self._readers:
            log = _Log(container, self._span)
            if self._span.tail is not None:
                with suppress(Failure):  # The reader reports it.
                    self._printer.write(log.history(self._context.client))
            self._readers[key] = _Reader(log, self._lines)
        return self._readers[key]

    def _refresh_on_changes(self) -> None:
        path = f"/api/v1/namespaces/{self._context.namespace}/pods?watch=true"
        with suppress(Failure), closing(self._watch_client):
            for _ in self._watch_client.stream(path).lines():
                self._refresh_at = 0.0

    def _print_for(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        with suppress(queue.Empty):
            while time.monotonic() < end:
                first = self._lines.get(timeout=seconds)
                others = [self._lines.get() for _ in range(self._lines.qsize())]
                self._printer.write([first, *others])

    def _print_rest(self) -> None:
        """End the threads, and print what the containers have written up to now."""
        readers = self._readers.values()
        while any(reader.thread.is_alive() for reader in readers) or not self._lines.empty():
            self._abort()
            self._print_for(TICK_S / 10)
        for reader in readers:
            with suppress(Failure):
                self._printer.write(reader.log.unread(self._context.client))

    def _abort(self) -> None:
        with suppress(OSError):
            self._watch_client.abort()
        for reader in self._readers.values():
            reader.abort()

"""A minimal HTTP client for the agent's socket or TLS port. Libraries take too long to import.

It uses one keep-alive connection for one request at a time. A connection that may be unfit for the
next request is replaced before anything is sent, so callers may pause for any time, and no request
is ever sent twice. It handles only what the agent sends: bodies with Content-Length, chunked
bodies, 101 for WebSockets, and 102 with the progress of long work, which goes to the `caller`.
"""

from __future__ import annotations

import os
import selectors
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import suppress

from edgek.api import parsed_texts
from edgek.client import caller, destination
from edgek.client.failure import Failure, tolerating

CONNECT_TIMEOUT_S = 5.0
ANSWER_TIMEOUT_S = 60.0  # of silence; streams have no limit but the server's bookmarks
# After this silence, a second connection shows whether the agent works on the request or is stuck.
SILENCE_S, CHECK_S = 2.0, 1.5
REUSE_S = 5.0  # After a longer pause, the agent or a router may be about to drop the connection.
PROGRESS_HEADER = "edgek-progress"  # as in `util/progress.py`, which is slow to import
WAIT_S_MAX = 86_400.0  # the kernel counts milliseconds in 31 bits
READ_BYTES = 65_536
HEAD_BYTES_MAX = 65_536
MERGE_PATCH = "application/merge-patch+json"
STUCK_HINT = (
    "if its host is not just busy, run `sudo systemctl restart edgek` there, which stops no "
    "container. Its log is in `journalctl -u edgek`"
)
OLDER_AGENT_HINT = (
    "an agent may be older than this command; `edgek version` and `edgek members -o wide` show "
    "the versions, and `edgek node upgrade` upgrades them"
)


class Answer:
    """A response. Read it once, with `body()`, `json()`, `chunks()` or `lines()`."""

    def __init__(self, client: Client, status: int, headers: dict[str, str]) -> None:
        self.status = status
        self.headers = headers
        self._client = client
        self.endless = False  # A watch, which never ends by itself.
        self.is_read = False  # The body was read to its end.
        self._chunks: Iterator[bytes] | None = None

    def body(self) -> bytes:
        return b"".join(self.chunks())

    def text(self) -> str:
        return self.body().decode("utf-8", "replace")

    def json(self) -> dict:  # type: ignore[type-arg]
        import json

        document: dict = json.loads(self.body())  # type: ignore[type-arg]
        return document

    def chunks(self) -> Iterator[bytes]:
        """Iterate over the unread part of the body."""
        if self._chunks is None:
            self._chunks = self._read()
        return self._chunks

    def _read(self) -> Iterator[bytes]:
        if "chunked" in self.headers.get("transfer-encoding", ""):
            yield from self._client.read_chunked()
        else:
            yield from self._client.read_length(int(self.headers.get("content-length", "0")))
        self.is_read = True

    def lines(self) -> Iterator[bytes]:
        rest = b""
        for chunk in self.chunks():
            *whole, rest = (rest + chunk).split(b"\n")
            yield from whole
        if rest:
            yield rest


class Client:
    """Connects at the first request. Paths are given percent-encoded."""

    def __init__(self, path: str = "") -> None:
        self.remote = None if path else destination.remote()
        local = path or os.environ.get("EDGEK_SOCKET") or destination.SOCKET_DEFAULT
        self.path = self.remote.url if self.remote else local
        self._socket: socket.socket | None = None
        self._buffer = b""
        self._last: Answer | None = None
        self._sent_at = 0.0
        self._has_warned = False

    def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        *,
        kind: str = "application/json",
        accept: str = "application/json",
    ) -> Answer:
        """Raises Failure for an unreachable agent and for answers of 400 and above."""
        answer = self.send(method, path, body, {"content-type": kind, "accept": accept})
        if answer.status >= 400:
            raise failure_of(answer)
        return answer

    def get(self, path: str) -> dict:  # type: ignore[type-arg]
        return self.request("GET", path).json()

    def post(self, path: str, document: object) -> dict:  # type: ignore[type-arg]
        return self.request("POST", path, _encoded(document)).json()

    def patch(self, path: str, changes: object, kind: str = MERGE_PATCH) -> dict:  # type: ignore[type-arg]
        """Send a patch of that media type, and return the changed object."""
        return self.request("PATCH", path, _encoded(changes), kind=kind).json()

    def exists(self, path: str) -> bool:
        with tolerating("NotFound"):
            self.request("GET", path).body()
            return True
        return False

    def stream(self, path: str, accept: str = "application/json") -> Answer:
        """Send a GET whose body has no timeout."""
        answer = self.request("GET", path, accept=accept)
        answer.endless = True
        self._connected().settimeout(None)
        return answer

    def send(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> Answer:
        """Return the response, whatever its status. Raises Failure if there is none."""
        head = f"{self._head(method, path)}user-agent: {caller.current.name()}\r\n"
        head += f"{PROGRESS_HEADER}: 1\r\n"
        head += "".join(f"{k}: {v}\r\n" for k, v in headers.items())
        if body is not None:
            if b"\\udc" in body and headers.get("content-type", "").endswith("json"):
                _require_text(body)
            head += f"content-length: {len(body)}\r\n"
        data = head.encode("latin-1") + b"\r\n" + (body or b"")
        if len(data) > READ_BYTES:  # Sending it may block.
            self._warn_if_stuck()
        connected = self._ready_for_request()
        connected.settimeout(ANSWER_TIMEOUT_S)
        try:
            connected.sendall(data)
        except self._refused_early():
            pass  # The response says why.
        except OSError as error:
            raise self._lost(error) from error
        self._await_answer()
        self._last = self._read_head()
        return self._last

    def upload(self, path: str, chunks: Iterator[bytes]) -> Answer:
        """POST a body of any size, and wait for the answer however long it takes. If `chunks`
        raises, the agent sees a body without an end. Raises Failure as `request` does."""
        head = f"{self._head('POST', path)}transfer-encoding: chunked\r\n"
        head += "content-type: application/x-tar\r\n\r\n"
        try:
            chunk = next(chunks, b"")  # The producer may take longer to start than the agent waits.
            self._warn_if_stuck()
            connected = self._ready_for_request()
            connected.settimeout(None)
            with suppress(ConnectionError, *self._refused_early()):  # The response says why.
                connected.sendall(head.encode("latin-1"))
                while chunk:
                    connected.sendall(b"%x\r\n%b\r\n" % (len(chunk), chunk))
                    chunk = next(chunks, b"")
                connected.sendall(b"0\r\n\r\n")
        except BaseException:
            self.close()
            raise
        self._last = self._read_head()
        if self._last.status >= 400:
            raise failure_of(self._last)
        return self._last

    def another(self) -> Client:
        """Return a second client of the same agent, for a request while an answer is being read."""
        return Client("" if self.remote else self.path)

    def require_socket(self, verb: str, hint: str) -> None:
        """Raises Failure if a kubeconfig is in use."""
        if self.remote:
            raise Failure(f"edgek {verb} works only on a node, and not with a kubeconfig", hint)

    def _head(self, method: str, path: str) -> str:
        head = f"{method} {path} HTTP/1.1\r\nhost: edgek\r\n"
        if self.remote and self.remote.token:
            head += f"authorization: Bearer {self.remote.token}\r\n"
        return head

    def _refused_early(self) -> tuple[type[OSError], ...]:
        """What sending raises when the agent has answered and closed the connection."""
        if not self.remote:
            return (BrokenPipeError,)
        import ssl

        return ConnectionError, ssl.SSLEOFError

    def _ready_for_request(self) -> socket.socket:
        last, self._last = self._last, None
        if not self._can_reuse(last):
            self.close()
        self._sent_at = time.monotonic()
        return self._connected()

    def _can_reuse(self, last: Answer | None) -> bool:
        """Skip the rest of the previous response, and return whether a request may follow it.

        After Ctrl-C or a timeout, what is left of a response would be taken for the next one.
        """
        if self._socket is None or last is None or last.endless:
            return False
        with suppress(Failure):
            for _ in last.chunks():
                pass
        if not last.is_read or last.headers.get("connection") == "close":
            return False
        return time.monotonic() - self._sent_at < REUSE_S and not self._is_readable()

    def _is_readable(self, within_s: float = 0) -> bool:
        """An idle connection has something to read only if the agent has closed it."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._connected(), selectors.EVENT_READ)
            return bool(selector.select(within_s))

    def _await_answer(self) -> None:
        """Wait for the first byte. A busy agent may still answer after the warning."""
        deadline = time.monotonic() + ANSWER_TIMEOUT_S
        while not self._is_readable(SILENCE_S):
            if time.monotonic() >= deadline:
                raise self._timed_out()
            self._warn_if_stuck()

    def _warn_if_stuck(self) -> None:
        if not self._has_warned and not self.another()._answers_at_once():
            self._has_warned = True
            text = f"the agent on {self.path} does not answer, and this command waits for it"
            caller.current.warn(f"{text}\n  {STUCK_HINT}")

    def _answers_at_once(self) -> bool:
        """Only silence counts. The caller's own request reports any other failure."""
        try:
            self._connected().sendall(f"{self._head('GET', '/livez')}\r\n".encode("latin-1"))
            return self._is_readable(CHECK_S)
        except Failure as failure:
            return failure.reason != "Timeout"
        except OSError:
            return True
        finally:
            self.close()

    def raw(self) -> tuple[socket.socket, bytes]:
        """After a 101 response, return the socket and the bytes already read from it."""
        ahead, self._buffer = self._buffer, b""
        if self.remote:
            from edgek.client import tls

            self._socket = tls.unwrapped(self._connected())
        return self._connected(), ahead

    def abort(self) -> None:
        """Make a read in another thread raise Failure."""
        if self._socket is not None:
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # It leaves TLS state alone.

    def wait_closed(self, seconds: float) -> bool:
        """Whether the agent ends this idle connection in that time, as it does when it stops."""
        if self._socket is None:
            return True
        self._socket.settimeout(min(seconds, WAIT_S_MAX))
        try:
            return not self._socket.recv(1)
        except TimeoutError:
            return False
        except OSError:
            return True
        finally:
            self.close()

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
            self._buffer = b""

    # --- reading ---------------------------------------------------------------------------

    def read_length(self, length: int) -> Iterator[bytes]:
        while length:
            if not self._buffer:
                self._fill()
            part, self._buffer = self._buffer[:length], self._buffer[length:]
            length -= len(part)
            yield part

    def read_chunked(self) -> Iterator[bytes]:
        while size := int(self._line().partition(b";")[0], 16):
            yield from self.read_length(size)
            self._line()
        while self._line():
            pass  # trailers

    def _read_head(self) -> Answer:
        """Read up to the head of the final response."""
        answer = self._read_any_head()
        if answer.status != 102:
            return answer
        try:
            while answer.status == 102:
                caller.current.show_progress(answer.headers[PROGRESS_HEADER])
                answer = self._read_any_head()
        finally:
            caller.current.show_progress("")
        return answer

    def _read_any_head(self) -> Answer:
        status = int(self._line().split(b" ", 2)[1])
        headers: dict[str, str] = {}
        while line := self._line():
            name, _, value = line.decode("latin-1").partition(":")
            headers[name.lower()] = value.strip()
            if name.lower() == "warning":  # There may be several.
                caller.current.warn(_warning_text(value.strip()))
        if status == 100:
            return self._read_any_head()
        return Answer(self, status, headers)

    def _line(self) -> bytes:
        while b"\r\n" not in self._buffer:
            if len(self._buffer) > HEAD_BYTES_MAX:
                raise Failure(f"read answer: {self.path} does not speak HTTP")
            self._fill()
        line, _, self._buffer = self._buffer.partition(b"\r\n")
        return line

    def _fill(self) -> None:
        try:
            data = self._connected().recv(READ_BYTES)
        except TimeoutError as error:
            raise self._timed_out() from error
        except OSError as error:
            raise self._lost(error) from error
        if not data:
            raise self._lost(None)
        self._buffer += data

    def _timed_out(self) -> Failure:
        message = f"the agent on {self.path} did not answer in {ANSWER_TIMEOUT_S:.0f} s"
        return Failure(f"read answer: {message}", STUCK_HINT, reason="Timeout")

    # --- connecting ------------------------------------------------------------------------

    def _connected(self) -> socket.socket:
        if self._socket is None:
            self._socket = self._connect()
        return self._socket

    def _connect(self) -> socket.socket:
        if self.remote:
            from edgek.client import tls

            return tls.connect(self.remote)
        made = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # Not settimeout: a non-blocking connect does not wait for room among those that wait to
        # be accepted, it fails at once.
        _limit_sending(made, CONNECT_TIMEOUT_S)
        try:
            made.connect(self.path)
            _limit_sending(made, 0)
        except BlockingIOError as error:
            made.close()
            raise Failure(
                f"connect to {self.path}: not accepted within {CONNECT_TIMEOUT_S:.0f} s",
                STUCK_HINT,
                reason="Timeout",
            ) from error
        except PermissionError as error:
            made.close()
            hint = (
                "put sudo in front, or add yourself to group edgek: "
                "sudo usermod -aG edgek $USER, then log in again"
            )
            if os.environ.get("KUBECONFIG"):  # It may also be there for another cluster.
                own = f"to use your kubeconfig here, set {destination.KUBECONFIG} to its path"
                hint = f"{own}; otherwise {hint}"
            message = f"connect to {self.path}: permission denied"
            raise Failure(message, hint, reason="Forbidden") from error
        except OSError as error:
            made.close()
            raise Failure(
                f"no agent answers on {self.path} ({error.strerror or error})",
                "start it with systemctl start edgek (or: edgek agent), or set EDGEK_SOCKET; "
                "on another machine, use --kubeconfig",
                reason="ServiceUnavailable",
            ) from error
        return made

    def _lost(self, error: OSError | None) -> Failure:
        self.close()
        if self.remote:
            from edgek.client import tls

            if refused := tls.refusal(self.remote, error):
                return refused
        why = f": {error.strerror}" if error is not None else ""
        hint = "it may be restarting; try again, or see journalctl -u edgek"
        if self.remote:
            hint = "your credential or role may have ended, or the agent stopped; try again to see"
        return Failure(
            f"the agent on {self.path} closed the connection{why}",
            hint,
            reason="Disconnected",
        )


def _warning_text(header: str) -> str:
    """Return the text of an HTTP Warning header, which reads: 299 - "text"."""
    return header.partition(" - ")[2].strip('"') or header


def _encoded(document: object) -> bytes:
    import json

    return json.dumps(document).encode()


def _limit_sending(made: socket.socket, seconds: float) -> None:
    """How long a blocking connect or send may wait; 0: for ever."""
    made.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", int(seconds), 0))


def failure_of(answer: Answer) -> Failure:
    """Turn the Status in an error response into a Failure."""
    body = answer.text()
    try:
        import json

        return failure_in(json.loads(body))
    except ValueError, KeyError, TypeError:
        return Failure(f"the agent answered {answer.status}: {body[:200]}")


def failure_in(status: dict) -> Failure:  # type: ignore[type-arg]
    """Return the Failure that a Status describes."""
    text, hint = parsed_texts.message_and_hint(status)
    failure = Failure(text, hint, reason=str(status.get("reason", "")))
    failure.facts = (status.get("details") or {}).get("facts", {})
    if failure.facts.get("cause") == "UnknownRoute":
        failure.hint = hint or OLDER_AGENT_HINT
    return failure


def _require_text(body: bytes) -> None:
    """Raise UnicodeError if the JSON has a lone surrogate, as from an argument that is not text."""
    import json

    json.dumps(json.loads(body), ensure_ascii=False).encode()

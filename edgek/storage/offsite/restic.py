"""Runs restic with a Secret's credentials, and explains its failures. Every call blocks."""

from __future__ import annotations

import json
import os
import re
import select
import shlex
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from edgek import syscalls
from edgek.host.install import packages
from edgek.storage.offsite import stall

UNREAD = 3  # restic's exit code for a snapshot that lacks files
_LOCK_S = 1800  # after which restic counts a lock that was not renewed as abandoned
_WAIT = "wait for it to end"
_REFUSES = "refuses access; check the credentials, and that they or user edgek may write there"
MISSING = "holds no restic repository"
ENV = {"PATH": packages.PROGRAM_DIRECTORIES, "HOME": "/nonexistent", "LC_ALL": "C", "TZ": "UTC"}
_PROGRESS = {"RESTIC_PROGRESS_FPS": "1"}  # It overrides --quiet.
_SAMPLE_S = 1.0
_RETRY = b"returned error, retrying"
# These read many small files, each in several round trips. Other commands would need more memory.
_LISTING_COMMANDS = ("snapshots", "dump", "ls", "stats")
_LISTING_CONNECTIONS = 32
_HIDDEN = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_SSH = (
    "ssh -F/dev/null -oBatchMode=yes -oLogLevel=ERROR -oConnectTimeout=30 -oServerAliveInterval=20"
    " -oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oGlobalKnownHostsFile=/dev/null"
    " -oIdentitiesOnly=yes -oIdentityAgent=none"
)
# `restic init` fails unless ssh ends with 0, but rclone's server closes without an exit status.
_SFTP, _ANY_STATUS = "--option=sftp.command=", "sh -fc '$0 $@ || true' "
# The reason, restic's words for it, and ours. The first that matches counts.
_CAUSES = (
    ("Password", "wrong password", "does not open with this password; correct RESTIC_PASSWORD"),
    (
        "NoSftp",
        "subsystem request failed|(sftp-server|internal-sftp)\\W+(command )?(not found|no such)",
        "is on a server that offers no SFTP; turn SFTP on there, or install openssh-sftp-server",
    ),
    ("Locked", "already locked", f"is locked by another restic; {_WAIT}"),
    (
        "Full",
        "no space left|quota ?exceeded|storage ?full|insufficient storage|free (disk|drive)",
        "is full; give it more room, or run `edgek protect --to` with a larger one",
    ),
    (
        "Full",
        "write.*SSH_FX_FAILURE",  # OpenSSH does not say why.
        "is probably full; give it more room, or run `edgek protect --to` with a larger one",
    ),
    (
        "Unreachable",
        'proxyconnect|Proxy Authentication Required|": (Unauthorized|Forbidden|Unable to connect)',
        "cannot be reached through the proxy; check http_proxy, or add its server to no_proxy",
    ),
    # That is how restic spells it for a file. For a login, ssh begins with a capital.
    ("FileDenied", "(?-i:permission denied)", _REFUSES),
    (
        "Denied",
        "denied|access key|signature|forbidden|host key|x509|read-only file system",
        _REFUSES,
    ),
    # Without a region, restic 0.18 takes this for a passing fault, and tries until it times out.
    ("Missing", "bucket (does not exist|not found)|NoSuchBucket", f"{MISSING}; check its bucket"),
    (
        "Unreachable",
        "dial tcp|connect to host|resolve host|connection (re|lo|cl)|time(d )?out",
        "is unreachable; check its address, the server and the network",
    ),
    (
        "Missing",
        "config file.*(no such file|not exist|not found)",
        f"{MISSING}; check the address, and mount its disk",
    ),
    (
        "Damaged",
        "contains errors|damaged|ciphertext|decrypting|invalid data|unknown blob"
        "|does not (match|exist)|not found",
        "is damaged; repair it as `edgek help backup` says, or use a new repository",
    ),
)


Watch = Callable[[stall.Counters], None]  # It is called once a second, and may raise Failure.


class Failure(Exception):
    def __init__(self, message: str, reason: str = "Failed") -> None:
        super().__init__(message)
        self.message = message
        self.reason = reason


class BackupOutput(NamedTuple):
    """The result of `restic backup --json`."""

    code: int
    summary: bytes
    errors: bytes


class _Lock(NamedTuple):
    host: str
    pid: int
    expires_at: float  # unless its process renews it

    def is_of_other_user(self) -> bool:
        """Return whether another user's live process on this host holds it.

        `restic unlock` takes a process on this host that it may not signal for a dead one.
        """
        try:
            if self.host == os.uname().nodename:
                os.kill(self.pid, 0)
        except OSError as error:
            return isinstance(error, PermissionError)
        return False


@dataclass(eq=False, repr=False)  # The environment has secrets.
class Restic:
    """Each command fails once it has made no progress for `stall_s`, and has no other limit."""

    _name: str
    _argv: list[str]
    _env: dict[str, str]
    _ssh_log: Path
    _stall_s: float = stall.STALL_S
    _bytes_per_s: int = 0

    def run(self, *args: str, stdout: int = subprocess.PIPE) -> bytes:
        """Run a restic command, and return its output. Raises Failure."""
        return self.call(*args, stdout=stdout).stdout or b""

    def call(
        self,
        *args: str,
        stdout: int = subprocess.PIPE,
        allowed: int = 0,
        unlock: bool = True,
        watch: Watch = lambda _: None,
    ) -> subprocess.CompletedProcess[bytes]:
        """Run a restic command, and once more after removing abandoned locks if it is locked out.

        A lock is abandoned once its process on this host has ended, or after 30 minutes without
        renewal. Raises Failure unless the exit code is 0 or `allowed`.
        """
        argv = self._argv
        if "init" in args:
            argv = [word.replace(_SFTP, _SFTP + _ANY_STATUS) for word in argv]
        if args[0] in _LISTING_COMMANDS:
            backend = "local" if self._name.startswith("/") else self._name.partition(":")[0]
            argv = [*argv, f"--option={backend}.connections={_LISTING_CONNECTIONS}"]
        stdin = None if "--stdin" in args else subprocess.DEVNULL
        done = self._complete([*argv, *args], stdin, stdout, watch)
        if done.returncode in (0, allowed):
            return done
        failure = self.failure(done.stderr or b"restic ended with code %d" % done.returncode)
        if failure.reason != "Locked":
            raise failure
        locks = self._locks()
        if not unlock or any(lock.is_of_other_user() for lock in locks):
            raise _with_expiry(failure, locks)
        self.call("unlock", unlock=False)  # It removes only abandoned locks.
        return self.call(*args, stdout=stdout, allowed=allowed, unlock=False, watch=watch)

    def _complete(
        self, argv: list[str], stdin: int | None, stdout: int, watch: Watch
    ) -> subprocess.CompletedProcess[bytes]:
        """Run restic to its end. Kill it and raise Failure if it stalls."""
        process = subprocess.Popen(
            argv, env=self._env, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE
        )
        bytes_per_s = 0 if "backup" in argv else self._bytes_per_s  # It uploads evenly.
        detector = stall.Detector(self._stall_s, time.monotonic(), bytes_per_s)
        retries = 0
        try:
            while True:
                try:
                    output, errors = process.communicate(timeout=_SAMPLE_S)
                except subprocess.TimeoutExpired as waiting:
                    errors = waiting.stderr or b""
                else:
                    return subprocess.CompletedProcess(argv, process.returncode, output, errors)
                counters = stall.counters_of(process.pid)
                if counters is None:
                    continue
                watch(counters)
                has_retried = errors.count(_RETRY) > retries
                retries = errors.count(_RETRY)
                if _waits_for_caller(stdin, stdout):
                    detector.excuse(counters, time.monotonic())
                elif detector.is_stalled(counters, time.monotonic(), has_retried=has_retried):
                    raise self.failure(errors, is_stalled=True)
        except BaseException:
            stall.kill_tree(process.pid)
            with suppress(subprocess.TimeoutExpired):  # A hung disk can keep it from ending.
                process.communicate(timeout=_SAMPLE_S)
            raise

    def back_up(self, *args: str, show: Callable[[int, int], None]) -> BackupOutput:
        """Run `restic backup`. About once a second, `show` gets the bytes done, and all or 0."""
        reader, writer = os.pipe()
        summary = b""

        def read() -> None:
            """Pass on restic's progress, and keep its summary."""
            nonlocal summary
            with open(reader, "rb") as lines:
                for line in lines:
                    if line.startswith(b'{"message_type":"summary"'):
                        summary = line
                    elif line.startswith(b'{"message_type":"status"'):
                        status = json.loads(line)
                        # The total grows until all is listed. Only then has restic an estimate.
                        total = status.get("total_bytes", 0) if "seconds_remaining" in status else 0
                        show(status.get("bytes_done", 0), total)

        thread = threading.Thread(target=read)
        thread.start()
        watched = Restic(
            self._name, self._argv, self._env | _PROGRESS, self._ssh_log, self._stall_s
        )
        try:
            done = watched.call("backup", "--json", *args, stdout=writer, allowed=UNREAD)
        finally:
            os.close(writer)
            thread.join()
        return BackupOutput(done.returncode, summary, done.stderr)

    def sftp_command(self) -> str:
        """Return the command by which restic reaches an SFTP repository's server."""
        return next(word.removeprefix(_SFTP) for word in self._argv if word.startswith(_SFTP))

    def _locks(self) -> list[_Lock]:
        """Return the repository's locks that have not expired."""
        locks = []
        for name in self.run("list", "locks", "--no-lock").decode().split():
            with suppress(Failure):  # The lock is gone.
                lock = json.loads(self.run("cat", "lock", name, "--no-lock"))
                expires_at = datetime.fromisoformat(lock["time"]).timestamp() + _LOCK_S
                locks.append(_Lock(lock["hostname"], lock["pid"], expires_at))
        return [lock for lock in locks if lock.expires_at > time.time()]

    def failure(self, errors: bytes, *, is_stalled: bool = False) -> Failure:
        """Turn restic's stderr into a Failure with a reason and a remedy, and without secrets."""
        errors = self._ssh_log.read_bytes() + errors  # restic may end before it has relayed that.
        text = re.sub(r'\{"message_type".*?"message":"|"\}+', "", errors.decode(errors="replace"))
        lines = text.replace("\\n", "\n").strip().splitlines() or [""]
        causes = (
            (reason, words, line)
            for reason, pattern, words in _CAUSES
            for line in lines
            if re.search(pattern, line, re.IGNORECASE)
        )
        fatal = next((line for line in lines if line.startswith("Fatal")), lines[-1])
        reason, words, detail = next(causes, ("Failed", "cannot be used", fatal))
        if is_stalled and reason == "Failed":
            return stalled(self._name, self._stall_s)
        if reason == "Unreachable" and self._name.startswith("sftp:") and "http_proxy" in self._env:
            words = "is unreachable; SFTP does not go through http_proxy, so check its direct route"
        if reason == "FileDenied" and self._name.startswith("/") and "Load(" in detail:
            chown = f"sudo chown -R edgek: {shlex.quote(self._name)}"  # after a repair by root
            words = f"has files that user edgek may not read; run `{chown}`"
        for value in filter(None, map(self._env.get, _HIDDEN)):
            detail = re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", "***", detail)
        detail = "" if reason in ("Password", "Missing") else f" (restic: {detail.strip()[:300]})"
        return Failure(f"the repository {self._name} {words}{detail}", reason)


def stalled(repository: str, stall_s: float) -> Failure:
    """Return the failure of a repository that has neither answered nor refused."""
    return Failure(
        f"the repository {repository} is unreachable: it has not answered for {stall_s:.0f} s; "
        "check its disk, the server and the network",
        "Unreachable",
    )


def _with_expiry(failure: Failure, locks: list[_Lock]) -> Failure:
    """Add when the last lock expires. Before that, nothing tells a lost host from a busy one."""
    if not locks:
        return failure
    end = time.strftime("%FT%TZ", time.gmtime(max(lock.expires_at for lock in locks)))
    advice = f"{_WAIT}. If it was killed or its host is lost, the lock expires at {end}"
    return Failure(failure.message.replace(_WAIT, advice, 1), failure.reason)


def _waits_for_caller(stdin: int | None, stdout: int) -> bool:
    """Return whether restic has no input to read, or no room for its output."""
    lacks_input = stdin is None and not select.select([0], [], [], 0)[0]
    lacks_room = stdout != subprocess.PIPE and not select.select([], [stdout], [], 0)[1]
    return lacks_input or lacks_room


@contextmanager
def opened(
    repository: str,
    secret: Mapping[str, str],
    bytes_per_s: int = 0,
    cache: str = "",
    at: str = "",
    stall_s: float = stall.STALL_S,
    proxy: Mapping[str, str] | None = None,
) -> Iterator[Restic]:
    """Check the credentials, and yield a Restic that is set up for the repository.

    `at` is where this process sees a repository on a disk, if not at its own path. `proxy` has
    the variables that name an HTTP proxy.
    """
    is_sftp = repository.startswith("sftp:")
    needed = [packages.RESTIC, packages.SSH] if is_sftp else [packages.RESTIC]
    for package in needed:
        if not packages.locate(package):
            install = packages.install_command([package])
            raise Failure(f"{package.apt} is not installed; run `{install}`")
    # The values come from files, which are read as restic reads its --password-file.
    secret = {name: text.removeprefix("\ufeff").strip() for name, text in secret.items()}
    env = {name: secret.get(name, "") for name in (*_HIDDEN, "AWS_DEFAULT_REGION")}
    if not env["RESTIC_PASSWORD"] or re.search("[\0\ufffd]", "".join(env.values())):
        raise Failure("the credentials need RESTIC_PASSWORD, and must be UTF-8 text", "Password")
    if repository.startswith("s3:") and not all(map(env.get, _HIDDEN)):
        # Without them, restic would ask a cloud's metadata service.
        raise Failure("the credentials need AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", "Denied")
    env.update(proxy or {})
    argv = ["restic", "--quiet", f"--repo={at or repository}"]
    argv += [f"--cache-dir={cache}", "--cleanup-cache"] if cache else ["--no-cache"]
    kib_per_s = (bytes_per_s + 1023) // 1024
    argv += [f"--limit-upload={kib_per_s}", f"--limit-download={kib_per_s}"]
    with ExitStack() as stack:

        def file(name: str) -> str:
            """Put the Secret's value `name` into a file in memory, and return that file's path."""
            descriptor = syscalls.memfd_create(name)
            stack.callback(os.close, descriptor)
            os.fchmod(descriptor, 0o600)
            os.write(descriptor, secret.get(name, "").replace("\r\n", "\n").encode() + b"\n")
            return f"{os.path.realpath('/proc/self')}/fd/{descriptor}"

        log = file("")
        if "ca.crt" in secret:
            argv.append(f"--cacert={file('ca.crt')}")
        if is_sftp:
            login = re.match(r"sftp:(?://(\w[\w.@:\[\]-]*)/|(\w[\w.@-]*):)", repository)
            if login is None:
                raise Failure("expected sftp:USER@HOST:PATH or sftp://USER@HOST:PORT//PATH")
            ssh = f"{_SSH} -E{log} -i{file('identity')} -oUserKnownHostsFile={file('known_hosts')}"
            argv.append(f"{_SFTP}{ssh} -s ssh://{login[1] or login[2]} sftp")
        yield Restic(repository, argv, env | ENV, Path(log), stall_s, bytes_per_s)

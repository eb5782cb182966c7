"""Runs git with limits, with a Secret's credentials, and with none of the host's settings.

Credentials reach git through files in memory, never as an argument or a variable. A redirect to
another host gets no login, and one from HTTPS to HTTP is refused.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from urllib.parse import urlsplit

import trio

from edgek import syscalls
from edgek.api.kinds.gitsource import url_problem
from edgek.errors import Unavailable
from edgek.host.install import packages
from edgek.sources.gitsource.errors import GitRefused, Unreachable
from edgek.sources.gitsource.failures import SMALLER, failure
from edgek.util.net import outbound

BYTES_MAX = 100 << 20  # of the download, and of the files in it
OUTPUT_BYTES_MAX = 4 << 20  # It also limits the list of a commit's files and folders.
_MEMORY_BYTES_MAX = 192 << 20  # of each process. They count towards the agent's own limit.
_ERROR_BYTES_KEPT = 16 << 10

# They are passed as variables. git silently skips a file of settings if access(2) denies it, as it
# does for the files in memory of an agent that has a capability.
_SETTINGS = {
    "core.hooksPath": "/dev/null",
    "core.fsync": "none",
    "core.bigFileThreshold": "8m",
    "core.deltaBaseCacheLimit": "16m",
    "pack.threads": "1",
    "fetch.unpackLimit": "1",  # The download stays one file, so the limit on files bounds it.
    "fetch.fsckObjects": "true",
    "fetch.fsck.zeroPaddedFilemode": "ignore",
    "maintenance.auto": "false",
    "http.lowSpeedLimit": "1",
    "http.lowSpeedTime": "60",
    "http.proxyAuthMethod": "basic",
    "gpg.x509.program": "false",
}
_SSH = (
    "ssh -F/dev/null -oBatchMode=yes -oLogLevel=ERROR -oConnectTimeout=30 -oServerAliveInterval=20"
    " -oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oGlobalKnownHostsFile=/dev/null"
    " -oIdentitiesOnly=yes -oIdentityAgent=none"
)


def require(package: packages.Package) -> None:
    if packages.locate(package) is None:
        hint = packages.install_command([package])
        raise GitRefused(f"{package.provides[0]} is not installed", hint=hint)


@contextmanager
def environment(url: str, secret: Mapping[str, bytes]) -> Iterator[dict[str, str]]:
    """The variables for `run`. They name files in memory, which exist until the block ends."""
    if problem := url_problem(url):
        raise GitRefused(f"spec.url: {problem}")
    require(packages.GIT)
    scheme = next((s for s in ("https", "http", "file") if url.startswith(f"{s}://")), "ssh")
    with ExitStack() as stack:

        def file(data: bytes) -> str:
            descriptor = syscalls.memfd_create("git")
            stack.callback(os.close, descriptor)
            os.fchmod(descriptor, 0o600)
            os.write(descriptor, data.replace(b"\r\n", b"\n") + b"\n")
            # ssh closes the descriptors that it inherits, so it opens this process's.
            return f"{os.path.realpath('/proc/self')}/fd/{descriptor}"

        settings = dict(_SETTINGS)
        env = {
            "PATH": packages.PROGRAM_DIRECTORIES,
            "HOME": "/nonexistent",
            "LC_ALL": "C",
            "GIT_DIR": "/nonexistent",
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_NO_LAZY_FETCH": "1",
            "GIT_ALLOW_PROTOCOL": "http:https" if scheme == "http" else scheme,
        }
        if scheme == "ssh":
            require(packages.SSH)
            identity, hosts = (file(secret.get(key, b"")) for key in ("identity", "known_hosts"))
            env["GIT_SSH_COMMAND"] = f"{_SSH} -i{identity} -oUserKnownHostsFile={hosts}"
        elif "password" in secret:
            # Only this host gets the login, and not one that it redirects to.
            user, _, host = urlsplit(url).netloc.rpartition("@")
            login = file(
                _login(secret.get("username", user.encode() or b"git"), secret["password"])
            )
            settings[f"credential.{scheme}://{host}.helper"] = f"!cat {login}; :"
        # The host is checked here too, because curl before 7.86 knows no ranges in no_proxy.
        if scheme.startswith("http") and outbound.proxy_for(urlsplit(url).hostname or ""):
            env |= outbound.environment()
        if "ca.crt" in secret:
            env["GIT_SSL_CAINFO"] = file(secret["ca.crt"])
        for index, (key, value) in enumerate(settings.items()):
            env |= {f"GIT_CONFIG_KEY_{index}": key, f"GIT_CONFIG_VALUE_{index}": value}
        yield env | {"GIT_CONFIG_COUNT": str(len(settings))}


def _login(username: bytes, password: bytes) -> bytes:
    """A line break at the end comes from the file that the Secret was made of."""
    lines = b"username=" + username.rstrip(b"\r\n"), b"password=" + password.rstrip(b"\r\n")
    if any(byte in line for line in lines for byte in b"\0\r\n"):
        raise GitRefused("the Secret's username and password must each be one line")
    return b"\n".join(lines)


async def run(what: str, env: Mapping[str, str], limit_s: float, *command: str) -> bytes:
    """Returns the output. `what` begins the message of an error. No process outlives the call."""
    limits = (
        "timeout",
        "--signal=KILL",
        str(limit_s + 60),  # in case the agent dies
        "prlimit",
        f"--fsize={BYTES_MAX}",
        f"--data={_MEMORY_BYTES_MAX}",
    )
    try:
        # Python ignores SIGXFSZ. If git does too, it reports a file that is too large.
        child = await trio.lowlevel.open_process(
            [*limits, *command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=env,
            cwd="/",
            start_new_session=True,
            restore_signals=False,
        )
    except OSError as error:
        raise Unavailable(f"{what}: {error.strerror}") from None
    assert child.stdout is not None
    assert child.stderr is not None
    output, errors = bytearray(), bytearray()

    async def keep_last(stream: trio.abc.ReceiveStream) -> None:
        async for chunk in stream:
            errors[:] = (errors + chunk)[-_ERROR_BYTES_KEPT:]

    try:
        with trio.move_on_after(limit_s) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(keep_last, child.stderr)
                async for chunk in child.stdout:
                    output += chunk
                    if len(output) > OUTPUT_BYTES_MAX:
                        scope.cancel()
            await child.wait()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        with trio.CancelScope(shield=True):
            await child.wait()
            await child.stdout.aclose()
            await child.stderr.aclose()
    if len(output) > OUTPUT_BYTES_MAX:
        raise GitRefused(f"{what}: the repository has too many files", hint=SMALLER)
    if scope.cancelled_caught:
        raise Unreachable(f"{what}: no result within {limit_s:g} s")
    if child.returncode:
        problem = failure(what, errors.decode(errors="replace"))
        if isinstance(problem, Unreachable) and "GIT_SSH_COMMAND" in env and outbound.current():
            problem.message += "; SSH does not go through http_proxy, but an https:// URL does"
        raise problem
    return bytes(output)

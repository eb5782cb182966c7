"""The real git against sshd and git's HTTP backend, all in one network namespace."""

import contextlib
import os
import random
import socket
from pathlib import Path

import pytest
import trio

from edgek.api.kinds.gitsource import GitSourceSpec
from edgek.sources.gitsource import git, program
from edgek.sources.gitsource.errors import GitRefused, Unreachable
from tests.support.network import netns
from tests.support.polling import until
from tests.support.services import gitserver
from tests.support.services.gitserver import PASSWORD, USER, Http, needs_sshd, serving

pytestmark = pytest.mark.netns
HOST = "127.0.0.1"
LOGIN = {"username": USER.encode(), "password": PASSWORD.encode() + b"\n"}


@pytest.fixture
def net(monkeypatch):
    """Every program starts in the namespace, and gets no credential as an argument or variable."""
    netns.skip_unless_possible()
    open_process = trio.lowlevel.open_process

    async def inside(command, **options):
        assert not any(word in repr((command, options)) for word in ("s3cret", "PRIVATE KEY"))
        child = await open_process(["nsenter", f"--net={namespace.path}", *command], **options)
        namespace.sessions.append(child.pid)
        return child

    monkeypatch.setattr(trio.lowlevel, "open_process", inside)
    with netns.Namespace("git") as namespace:
        namespace.sessions = []
        yield namespace


@pytest.fixture
def https(net, repo, tmp_path):
    tls = tmp_path / "crt", tmp_path / "key"
    gitserver.run(
        "openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=git", "-addext",
        f"subjectAltName=IP:{HOST}", "-out", tls[0], "-keyout", tls[1],
    )  # fmt: skip
    with serving(net, HOST, Http, tls) as server:
        server.url = f"https://{HOST}:{server.port}{repo.path}"
        server.secret = {**LOGIN, "ca.crt": tls[0].read_bytes()}
        server.commit = repo.commit({"a": "1"})
        yield server


async def head(url, secret):
    return await git.remote_commit(GitSourceSpec(url=url), secret)


async def refused(url, secret, words):
    """The text must not vary, or each look at the server would write the status."""
    texts = set()
    for _ in range(2):
        with pytest.raises(GitRefused, match=words) as caught:
            await head(url, secret)
        texts.add(str(caught.value))
    (text,) = texts
    assert "s3cret" not in text


def stored(tree):
    return b"".join(p.read_bytes() for p in tree.parent.rglob("*") if p.is_file())


@needs_sshd
async def test_ssh_checks_both_keys(net, repo, checkout, tmp_path):
    commit = repo.commit({"a": "1"})
    other = gitserver.ssh_key(tmp_path / "other").encode()
    with gitserver.ssh_server(net, HOST, tmp_path) as (server, secret):
        url = f"{server}{repo.path}"
        assert await head(url, secret) == commit
        pasted = secret["identity"].strip().replace(b"\n", b"\r\n")
        found, tree = await checkout(url, secret | {"identity": pasted})
        assert (found, (tree / "a").read_text()) == (commit, "1")
        assert b"PRIVATE KEY" not in stored(tree)
        changed = secret["known_hosts"].split()[0] + b" " + other
        for hosts in (b"", changed):
            await refused(
                url, secret | {"known_hosts": hosts}, "host key is unknown or has changed"
            )
        for identity in (b"", (tmp_path / "other").read_bytes()):
            await refused(url, secret | {"identity": identity}, "refuses the login.*identity")
        await refused(url + "x", secret, "no such repository")
    with pytest.raises(Unreachable, match="Connection refused"):
        await head(url, secret)


async def test_https_checks_the_certificate_and_logs_in(https, checkout):
    url, secret = https.url, https.secret
    assert await head(url, secret) == https.commit
    token = {key: secret[key] for key in ("password", "ca.crt")}
    found, tree = await checkout(url.replace("//", f"//{USER}@"), token)
    assert (found, (tree / "a").read_text()) == (https.commit, "1")
    assert b"s3cret" not in stored(tree)
    await refused(url, LOGIN, "certificate is not trusted")
    await refused(url, secret | {"ca.crt": b"nonsense"}, "certificate is not trusted")
    await refused(url, {"ca.crt": secret["ca.crt"]}, "refuses the login")
    await refused(url, secret | {"password": b"s3cret2"}, "refuses the login")
    await refused(url, secret | {"password": b"s3cret\nhost=x"}, "one line")
    await refused(url + "x", secret, "no such repository")


def test_the_login_works_with_the_rights_of_an_agent(net, https):
    """A process with a capability has stricter rules for its files in /proc."""
    rights = "--inh-caps=+net_admin --ambient-caps=+net_admin --reuid=nobody --regid=nogroup"
    code = (
        "import trio; from edgek.sources.gitsource.git import GitSourceSpec, remote_commit;"
        f"print(trio.run(remote_commit, GitSourceSpec(url={https.url!r}), {https.secret!r}))"
    )
    done = netns.python_in(net, f"setpriv {rights} --clear-groups", code)
    assert done.stdout.strip() == https.commit, done.stderr


async def test_a_redirect_gets_no_login_and_keeps_tls(net, https):
    logins = []

    def ask_for_login(request, _):
        logins.append(request.headers["Authorization"])
        request.answer(401, 'WWW-Authenticate: Basic realm="git"')

    def redirect_to(server):
        return lambda it, _: it.answer(302, f"Location: http://{HOST}:{server.port}{it.path}")

    with serving(net, HOST, Http) as first, serving(net, HOST, Http) as second:
        https.instead = first.instead = redirect_to(second)
        second.instead = ask_for_login
        await refused(https.url, https.secret, "redirects")
        assert not logins
        await refused(f"http://{HOST}:{first.port}/site", LOGIN, "refuses the login")
        assert set(logins) == {None}


@pytest.mark.parametrize(
    ("status", "error"), [(403, GitRefused), (429, Unreachable), (502, Unreachable)]
)
async def test_an_overloaded_server_is_no_refusal(https, status, error):
    https.instead = lambda request, _: request.answer(status)
    with pytest.raises(error):
        await head(https.url, https.secret)


async def test_a_server_that_is_down_or_breaks_off_is_unreachable(https, repo, checkout):
    for url in (f"https://{HOST}:1/certificate", "https://git.invalid/x", "git@git.invalid:x"):
        with pytest.raises(Unreachable):
            await head(url, {})
    repo.commit({"big": random.Random(0).randbytes(300_000)})
    https.instead = lambda request, body: request.wfile.write(request.backend(body)[:150_000])
    with pytest.raises(Unreachable):
        await checkout(https.url, https.secret)


def running(sessions):
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, _, _, session = stat.read_text().rpartition(")")[2].split()[:4]
            if int(session) in sessions and state != "Z":
                yield stat


def assert_nothing_is_left(sessions):
    until(lambda: not any(running(sessions)), "no process of git is left")
    files = [os.path.realpath(path) for path in Path("/proc/self/fd").iterdir()]
    assert not [file for file in files if "memfd:git" in file]


@pytest.mark.parametrize("scheme", ["http", "ssh"])
async def test_a_silent_server_is_given_up_and_nothing_is_left(net, scheme, monkeypatch):
    with net.socket(socket.SOCK_STREAM) as silent:
        silent.bind((HOST, 0))
        silent.listen()
        url = f"{scheme}://{HOST}:{silent.getsockname()[1]}/site"
        async with trio.open_nursery() as nursery:
            # Like this, neither program gives up by itself while the test runs.
            monkeypatch.setattr(program, "_SSH", "ssh -F/dev/null")
            monkeypatch.setattr(program, "_SETTINGS", {})
            nursery.start_soon(head, url, LOGIN)
            await trio.lowlevel.wait_readable(silent)
            nursery.cancel_scope.cancel()
        monkeypatch.setattr(git, "LOOK_S", 0.2)
        with pytest.raises(Unreachable, match=r"no result within 0\.2 s"):
            await head(url, LOGIN)
        assert_nothing_is_left(net.sessions)

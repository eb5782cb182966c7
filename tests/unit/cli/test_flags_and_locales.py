"""Global flags stand anywhere, and no locale or odd file ends in a traceback."""

import contextlib
import io
import os
import sys

import pytest

from edgek.cli.root import run
from edgek.client.failure import Failure
from edgek.client.http import Client

MANIFEST = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {a: é→Û}}"


@pytest.fixture(autouse=True)
def own_environment(monkeypatch):
    """The flags that choose an agent are kept in the environment."""
    monkeypatch.setattr(os, "environ", dict(os.environ))


@pytest.mark.parametrize(
    "line",
    [
        "-n shop get pods a", "-nshop get pods a", "--namespace=shop get pods a",
        "-n=shop --socket s get pods a", "-n other get pods a -n shop", "-n shop exec a -- ls -n x",
        "-n shop rollout history deploy/a", "rollout -n shop history deploy/a",
        "create -n shop cm a", "-n shop create secret generic a", "-n shop create -f FILE",
    ],
)  # fmt: skip
def test_the_namespace_may_stand_anywhere(line, monkeypatch, tmp_path, capsys):
    def send(_self, _method, path, *_):
        raise Failure(path)

    monkeypatch.setattr(Client, "send", send)
    (tmp_path / "a.yaml").write_text(MANIFEST)
    assert run(line.replace("FILE", str(tmp_path / "a.yaml")).split()) == 1
    assert "/namespaces/shop/" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "code", "words"),
    [
        ("get pods --socket /none/s", 1, "no agent answers on /none/s"),
        ("--context c get pods --socket s", 2, "cannot be used together"),
        ("--socket s get pods --context c", 2, "cannot be used together"),
        ("-n shop explain pod", 0, "KIND"),
        ("-n shop --help", 0, "First steps"),
        ("-n shop backup a", 2, "No such option"),
        ("-n shop -- get pods", 2, "No such option"),
        ("--as bob delete pod a", 2, "No such option"),
        ("-n shop -A get pods", 2, "No such option '-A'"),
        ("-n shop gett", 2, "No such verb: gett"),
        ("get pod \udcff", 1, "is not utf-8 text"),
        ("auth can-i get pods/\udcff", 1, "is not utf-8 text"),
        ("create deployment a --image \udcff", 1, "is not utf-8 text"),
        ("get pods -l \udcff", 1, "is not utf-8 text"),
        ("get pods --kubeconfig /dev/zero", 1, "/dev/zero is larger than"),
        ("get pods -o jsonpath-file=/dev/zero", 1, "/dev/zero is larger than"),
    ],
    ids=ascii,
)
def test_what_a_command_line_ends_in(line, code, words, capsys):
    assert run(line.split()) == code
    assert words in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    "text",
    ["[" * 200_000, "a: !!bool x", "a: !!timestamp x", "a: !!int ''", "\0"],
    ids=lambda text: ascii(text[:9]),
)
def test_an_odd_kubeconfig_is_named(text, tmp_path, capsys):
    (tmp_path / "config").write_text(text)
    assert run(["get", "pods", "--kubeconfig", str(tmp_path / "config")]) == 1
    assert f"read {tmp_path}/config" in capsys.readouterr().err


@pytest.mark.parametrize(
    "line",
    [
        "login a --user u --password-stdin",
        "docker-registry a --docker-username u --docker-password-stdin",
    ],
)
def test_an_endless_password_is_refused(line, monkeypatch, capsys):
    with open("/dev/zero") as endless:
        monkeypatch.setattr(sys, "stdin", endless)
        assert run(["create", "secret", *line.split()]) == 1
    assert "standard input is larger than" in capsys.readouterr().err


@pytest.mark.parametrize("encoding", ["ascii", "latin-1"])
@pytest.mark.parametrize("is_terminal", [False, True])
def test_a_pipe_gets_utf_8_and_a_terminal_its_encoding(encoding, is_terminal, tmp_path):
    class Output(io.BytesIO):
        def isatty(self):
            return is_terminal

    (tmp_path / "a.yaml").write_text(MANIFEST)
    with contextlib.redirect_stdout(io.TextIOWrapper(Output(), encoding)) as stream:
        assert run(["render", str(tmp_path / "a.yaml")]) == 0
    expected = "é→Û".encode(encoding if is_terminal else "utf-8", "backslashreplace")
    assert expected in stream.buffer.getvalue()

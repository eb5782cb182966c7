"""`edgek create secret login` makes what the proxy reads."""

import base64
import ctypes
import json

import pytest

from edgek.network.routes.logins import password_file
from tests.support.objects.logins import APR1, FILE, USERS, run


def users(*argv, stdin=""):
    secret = json.loads(run(*argv, stdin=stdin).output)
    return dict(password_file(base64.b64decode(secret["data"]["auth"])))


def is_hash_of(hashed, password):
    crypt = ctypes.CDLL("libcrypt.so.1").crypt
    crypt.restype = ctypes.c_char_p
    return crypt(password.encode(), hashed.encode()).decode() == hashed


def test_piped_passwords_replace_and_join_those_of_a_file(tmp_path):
    (tmp_path / "users").write_text(FILE, "utf-16")
    file = f"--from-file={tmp_path / 'users'}"
    assert users(file) == dict(USERS)
    made = users(file, "--user=ada", "--user=cy", "--password-stdin", stdin="\ufeffa:é \r\nb\r\n")
    assert made["bén"] == dict(USERS)["bén"]
    assert is_hash_of(made["ada"], "a:é ")
    assert is_hash_of(made["cy"], "b")


@pytest.mark.parametrize(
    ("argv", "stdin", "words"),
    [
        ((), "", "the user name is missing"),
        (("--user=a",), "x", "expected 1 passwords, got 0"),
        (("--user=a", "--password-stdin"), "x\ny", "expected 1 passwords, got 2"),
        (("--user=a", "--user=b", "--password-stdin"), "\ny", "1 to 72 bytes"),
        (("--user=a", "--password-stdin"), "é" * 37, "1 to 72 bytes"),
        (("--user=a", "--password-stdin"), b"\xff", "not UTF-8"),
        (("--user=a:b", "--password-stdin"), "x", "cannot be a user's name"),
        (("--user=#a", "--password-stdin"), "x", "cannot be a user's name"),
    ],
)
def test_bad_input(argv, stdin, words):
    assert words in str(run(*argv, stdin=stdin).exception)


def test_the_default_hash_of_htpasswd_is_refused_by_name(tmp_path):
    (tmp_path / "users").write_text(f"ada:{APR1}\n")
    failure = run(f"--from-file={tmp_path / 'users'}").exception
    assert "users: line 1 (user 'ada') has an apr1 hash" in str(failure)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_piped_passwords_in_utf_16_need_their_mark(encoding):
    argv = ("--user=ada", "--password-stdin")
    assert is_hash_of(users(*argv, stdin="\ufeffsesame\r\n".encode(encoding))["ada"], "sesame")
    refused = run(*argv, stdin="sesame\r\n".encode(encoding))
    assert str(refused.exception).startswith("read the passwords: line 1 has zero bytes")
    assert refused.output == ""

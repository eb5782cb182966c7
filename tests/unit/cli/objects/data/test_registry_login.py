"""`edgek create secret docker-registry` makes what a pull reads."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from edgek.api.codec import structure
from edgek.cli.objects.creating.create import create
from edgek.host.runtime.credentials import Credentials, credentials_for


def run(*argv: str, stdin: str | bytes = ""):
    words = ["secret", "docker-registry", "login", "--dry-run", "-o", "json", *argv]
    return CliRunner().invoke(create, words, input=stdin)


def logins(image: str, *argv: str, stdin: str | bytes = ""):
    return credentials_for(image, [structure(json.loads(run(*argv, stdin=stdin).output))])


def test_a_piped_password_opens_docker_hub_only():
    argv = ("--docker-username", "me", "--docker-password-stdin")
    assert logins("me/app", *argv, stdin="a:b \r\n") == (Credentials("me", "a:b "),)
    assert logins("ghcr.io/me/app", *argv, stdin="a") == ()


def test_the_file_of_docker_login(tmp_path):
    file = tmp_path / "config.json"
    file.write_text('{"auths": {"ghcr.io": {"auth": "bWU6cHc="}}}')
    found = logins("ghcr.io/a", "--from-file", f".dockerconfigjson={file}")
    assert found == (Credentials("me", "pw"),)
    file.write_text('{"auths": {"ghcr.io": {}}, "credsStore": "pass"}')
    assert "credential helper" in str(run("--from-file", str(file)).exception)


@pytest.mark.parametrize(
    ("argv", "words"),
    [
        ("", "--docker-username"),
        ("--docker-username me", "--docker-password-stdin"),
        ("--docker-username me --from-file f", "not both"),
    ],
)
def test_what_is_missing_is_named(argv, words):
    assert words in str(run(*argv.split()).exception)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_a_piped_password_in_utf_16_needs_its_mark(encoding):
    argv = ("--docker-username", "me", "--docker-password-stdin")
    marked = "\ufeffsesame\r\n".encode(encoding)
    assert logins("me/app", *argv, stdin=marked) == (Credentials("me", "sesame"),)
    refused = run(*argv, stdin="sesame\r\n".encode(encoding))
    assert str(refused.exception).startswith("read the password: line 1 has zero bytes")
    assert refused.output == ""

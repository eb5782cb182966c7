"""No reader of YAML hangs, crashes or quotes a secret, whatever the file holds."""

import os
import random
import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest

import edgek
from edgek.client.failure import Failure
from edgek.procedures.kit import kits
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "kit" / "v1.txt"
TEXT = FIXTURE.read_text()
# Each reads the text from the file sys.argv[1]. A process of its own can be ended if it hangs.
READERS = {
    "kit": "from edgek.procedures.kit import kits as kit; kit.encode(kit.read(path))",
    "kubeconfig": """
from edgek.client import kubeconfig
kubeconfig._find({path: kubeconfig._parse(path)}, "context", "lab")""",
    "traefik": """
from edgek.procedures.adopt.traefik import configuration
repr(configuration._parse("traefik.yml", path.read_text())).encode()""",
    "set": """
from edgek.sources.applications.parameters import assignments
value = assignments._value(None, path.read_text())
if value is assignments.WRONG:
    raise Failure("wrong")
repr(value)""",
    "manifest": """
from edgek.api.files import yamltext
try:
    repr(list(yamltext.read(path.read_text(), [])))
except yamltext.TextError:
    raise Failure("wrong")""",
}
PROGRAM = """
import pathlib, resource, sys
from edgek.client.failure import Failure
resource.setrlimit(resource.RLIMIT_CPU, (10, 10))
resource.setrlimit(resource.RLIMIT_AS, (1 << 30, 1 << 30))
for path in map(pathlib.Path, sys.argv[2:]):
    try:
        exec(sys.argv[1])
    except Failure:
        print(path.name)
"""


def nested(first: str, level: str) -> str:
    """Return a mapping in flow style whose last value, *a30, repeats the first 9**30 times."""
    values = [first, *(level % ", ".join([f"*a{n}"] * 9) for n in range(30))]
    return "{" + ", ".join(f"a{n}: &a{n} {value}" for n, value in enumerate(values)) + "}"


BAD_VALUES = {
    "aliases": nested("[x]", "[%s]"),
    "merges": nested("{k: v}", "{<<: [%s]}"),
    "cycle": "&a [*a]",
    "huge-escape": r'"\UFFFFFFFF"',
    "beyond-unicode": r'"\U00110000"',
    "surrogate": r'"\ud800"',
    "deep": "[" * 50_000,
}


@pytest.mark.parametrize("reader", READERS)
def test_a_reader_refuses_what_would_hang_or_crash_it(reader, tmp_path):
    for name, value in BAD_VALUES.items():
        text = f"contexts: [{{context: {{}}, name: {value}}}]"
        if reader == "kit":
            text = TEXT.replace("kit: '1'", f"kit: {value}")
        (tmp_path / name).write_text(text)
    argv = [sys.executable, "-c", PROGRAM, READERS[reader], *BAD_VALUES]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True)
    assert (done.stdout.split(), done.stderr) == (list(BAD_VALUES), "")


def test_only_the_two_bounded_readers_parse_yaml():
    root = Path(edgek.__file__).parent
    call = re.compile(r"\byaml\.(\w*load\w*|parse|compose\w*|scan)\(")
    callers = {path.name for path in root.rglob("*.py") if call.search(path.read_text())}
    assert callers == {"bounded_yaml.py", "yamltext.py"}


def test_a_kubeconfig_may_use_aliases(tmp_path):
    from edgek.client import kubeconfig

    (tmp_path / "config").write_text("a: &a {insecure: yes}\nb: {<<: *a, port: 1}")
    assert kubeconfig._parse(tmp_path / "config")["b"] == {"insecure": True, "port": 1}


@pytest.mark.timeout(20)
def test_a_kit_that_is_no_ordinary_file_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(kits, "WRITER_S", 0.01, raising=False)
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "empty").touch()
    with open(tmp_path / "large", "wb") as file:
        file.truncate(1 << 36)
    for name, words in {
        "fifo": "is empty",
        "empty": "is empty",
        "loop": "symbolic links",
        ".": "directory",
        "large": "no recovery kit",
        "/dev/zero": "no recovery kit",
    }.items():
        with pytest.raises(Failure, match=words):
            kits.read(tmp_path / name)


def test_a_kit_can_come_through_a_pipe_from_a_password_manager(tmp_path):
    os.mkfifo(path := tmp_path / "fifo")
    writer = threading.Timer(0.1, path.write_text, [TEXT])
    writer.start()
    assert kits.read(path) == kits.read(FIXTURE)
    writer.join()


def mutated(rng: random.Random) -> bytes:
    pieces = [*(bytes([byte]) for byte in b"\"'\\:#&*!|>-?[]{}%@\n\t \0\x1b\xff"), b"\n---\n"]
    pieces += [b'"\\U7FFFFFFF"', b'"\\udc80"', b'"\\0"', b"!!binary ", b"&a ", b"*a", b"\xc2\x85"]
    data = bytearray(TEXT.encode())
    values = [found.end() for found in re.finditer(rb": |\n", data)]
    for _ in range(rng.randint(1, 4)):
        at = rng.choice(values) if rng.random() < 0.5 else rng.randrange(len(data) + 1)
        data[at : at + rng.choice((0, 0, 1, 18, 64))] = rng.choice(pieces)
    return bytes(data)


def test_a_mutated_kit_is_refused_without_its_password_or_can_be_written_again():
    rng, refusals = random.Random(1), []
    for _ in range(1500):
        try:
            found = kits.decode(mutated(rng), "kit")
        except Failure as failure:
            refusals.append(str(failure))
        else:
            assert kits.decode(kits.encode(found), "kit") == found
    assert 0 < len(refusals) < 1500
    assert not any("horse" in refusal for refusal in refusals)

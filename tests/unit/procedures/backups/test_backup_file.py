"""The backup file, with the real `age`: what opens, and what is refused."""

import io
import json
import os
import shutil
import tarfile

import pytest
from click.testing import CliRunner

from edgek.cli.backup import backup
from edgek.client.failure import Failure
from edgek.procedures.backups import age, archive, omissions, writing
from edgek.storage.offsite import layout
from edgek.util.atomic import draft
from tests.support.objects.files import tar
from tests.support.paths import ROOT

needs_age = pytest.mark.skipif(not shutil.which("age"), reason="needs the program age")
FIXTURES = ROOT / "fixtures" / "backup"
LISTING = {"warnings": [], "volumeWarnings": []}
SAMPLE, PASSPHRASE = FIXTURES / "v1.age", b"correct horse battery staple"


def verify(path, passphrase=PASSPHRASE):
    with open(path, "rb") as file:
        return archive.verify(file, passphrase, "FILE")


def plain(volume, *, version=1, listed=True, finish=True):
    out = io.BytesIO()
    writer = archive.Writer(out)
    writer.add_json(archive.HEADER, {"format": version, "version": "2099.1"})
    writer.add_stream(archive.CLUSTER, [json.dumps({"authority": {}}).encode()])
    size = writer.add_stream("volumes/v", (volume[n : n + 700] for n in range(0, len(volume), 700)))
    volumes = [{"path": "volumes/v", "name": "v", "sizeBytes": size}] if listed else []
    if finish:
        writer.finish({"images": [], "volumes": volumes, "missing": []})
    return out.getvalue()


def check(data):
    return archive._verified(archive.streams(io.BytesIO(data)))


@needs_age
def test_format_1_opens():
    found = verify(SAMPLE, age.read_passphrase(FIXTURES / "passphrase.txt"))
    assert [(v["namespace"], v["claim"]) for v in found.volumes] == [("default", "db")]
    (secret,) = (doc for doc in found.objects if doc["kind"] == "Secret")
    assert secret["data"] == {"pin": "MTIzNA=="}


@needs_age
@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (lambda data: data[:-1], "truncated or was altered"),
        (lambda data: data + b"\n", "truncated or was altered"),
        (lambda data: data[:999] + bytes([data[999] ^ 1]) + data[1000:], "was altered"),
        (lambda data: data.replace(b" 18\n", b" 22\n", 1), "needs 4096 MiB"),
        (lambda data: b"", "not an edgek backup"),
    ],
)
def test_a_changed_file_is_refused(tmp_path, change, problem):
    (tmp_path / "file").write_bytes(change(SAMPLE.read_bytes()))
    with pytest.raises(Failure, match=problem):
        verify(tmp_path / "file")


@needs_age
def test_a_wrong_passphrase_is_refused():
    with pytest.raises(Failure, match="passphrase is wrong"):
        verify(SAMPLE, b"another")


@needs_age
def test_another_age_file_is_refused(tmp_path):
    passphrase = "grüne Äpfel \t\\ $x".encode()
    with open(tmp_path / "file", "wb") as file, age.encrypting(file, passphrase, "FILE") as into:
        into.write(b"a letter\n" * 100_000)
    with pytest.raises(Failure, match="not an edgek backup"):
        verify(tmp_path / "file", passphrase)


@needs_age
def test_a_full_disk_is_reported():
    with open("/dev/full", "wb") as file, pytest.raises(Failure, match="no space left"):  # noqa: SIM117
        with age.encrypting(file, PASSPHRASE, "FILE") as into:
            into.write(bytes(1 << 20))


@pytest.mark.parametrize(
    ("members", "problem"),
    [
        ([("/etc/x", tarfile.REGTYPE, "")], "absolute path"),
        ([("a/../../x", tarfile.REGTYPE, "")], "contains '..'"),
        ([("disk", tarfile.BLKTYPE, "")], "device"),
        ([("a", tarfile.SYMTYPE, "/etc"), ("a/x", tarfile.REGTYPE, "")], "symbolic link"),
    ],
)
def test_files_outside_their_place_are_refused(members, problem):
    with pytest.raises(archive.Damaged, match=problem):
        check(plain(tar(*members)))
    with pytest.raises(archive.Damaged, match="not an edgek backup"):
        check(tar(*members))


def test_a_stream_may_have_many_parts(monkeypatch):
    monkeypatch.setattr(archive, "PART_BYTES", 1000)
    volume = tar(*((f"f{n}", tarfile.REGTYPE, "") for n in range(30)))
    found = {path: b"".join(data) for path, data in archive.streams(io.BytesIO(plain(volume)))}
    assert found["volumes/v"] == volume
    assert check(plain(volume)).volumes[0]["sizeBytes"] == len(volume)


def test_an_interrupted_stream_counts_only_if_it_is_listed():
    cut = tar(("a", tarfile.REGTYPE, ""))[:600]
    assert check(plain(cut, listed=False)).volumes == []
    with pytest.raises(archive.Damaged, match="truncated"):
        check(plain(cut))


def test_an_unfinished_or_newer_archive_is_refused():
    with pytest.raises(archive.Damaged, match="incomplete"):
        check(plain(tar(), finish=False))
    with pytest.raises(archive.Damaged, match=r"install edgek 2099\.1"):
        check(plain(tar(), version=2))


@pytest.mark.parametrize("ending", ["", "\n", "\r\n", " \n \n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_spelling_of_a_passphrase_file_does_not_matter(tmp_path, encoding, ending):
    (tmp_path / "pass").write_bytes(f"zwölf Boxer{ending}".encode(encoding))
    assert age.read_passphrase(tmp_path / "pass") == "zwölf Boxer".encode()


def test_a_second_byte_order_mark_stays_in_the_passphrase_that_opens_old_backups(tmp_path):
    (tmp_path / "pass").write_text("\ufeffBoxer", "utf-16")
    assert age.read_passphrase(tmp_path / "pass") == "\ufeffBoxer".encode()


@pytest.mark.parametrize("text", [b"", b"\n", b"one\ntwo\n", b"a\x03b", b"\xe4", b"x" * 2000])
def test_an_unusable_passphrase_is_refused(tmp_path, text):
    (tmp_path / "pass").write_bytes(text)
    with pytest.raises(Failure, match="read the passphrase"):
        age.read_passphrase(tmp_path / "pass")


@pytest.mark.parametrize(
    ("text", "warned"),
    [("a", True), ("ab" * 20, True), ("äöüßéèêë", True), (PASSPHRASE.decode(), False)],
)
def test_a_weak_passphrase_draws_a_warning(tmp_path, monkeypatch, text, warned):
    found = archive.Backup({"withVolumes": False}, {}, [], [], [], [])
    monkeypatch.setattr(writing, "_create", lambda *_: (found, LISTING))
    (tmp_path / "pass").write_text(text)
    done = CliRunner().invoke(backup.backup, ["FILE", f"--passphrase-file={tmp_path}/pass"])
    assert (done.exit_code, "easy to guess" in done.output) == (0, warned)


def test_a_project_with_several_volumes_is_said_to_be_of_different_moments(tmp_path, monkeypatch):
    claims = ("blog", "db"), ("blog", "uploads"), ("shop", "db")
    volumes = [{"name": "-".join(c), "namespace": c[0], "claim": c[1]} for c in claims]
    found = archive.Backup({"withVolumes": True}, {}, [], [], volumes, [])
    monkeypatch.setattr(writing, "_create", lambda *_: (found, LISTING))
    (tmp_path / "pass").write_bytes(PASSPHRASE)
    done = CliRunner().invoke(backup.backup, ["FILE", f"--passphrase-file={tmp_path}/pass"])
    assert "Warning: the volumes of blog are from different moments" in done.output


@pytest.mark.parametrize("unnamed", [True, False])
def test_a_file_is_replaced_only_by_a_finished_one(tmp_path, monkeypatch, unnamed):
    if not unnamed:  # as on FAT or NFS
        monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY)
    path = tmp_path / "shelf.age"
    path.write_bytes(b"good")
    with pytest.raises(Failure), draft(path, shared=True):
        raise Failure("interrupted")
    assert (os.listdir(tmp_path), path.read_bytes()) == (["shelf.age"], b"good")
    with draft(path, shared=True) as file:
        os.write(file.fileno(), b"new")
    assert (os.listdir(tmp_path), path.read_bytes()) == (["shelf.age"], b"new")
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_file_that_is_no_backup_is_not_replaced(tmp_path):
    (tmp_path / "pass").write_text("correct horse\n")
    with pytest.raises(Failure, match="is not a backup"):
        writing._check_target(str(tmp_path / "pass"))


def test_a_replica_replaces_no_newer_file(tmp_path):
    replica = {"name": "spare", "node": "n3", "time": "1970-01-01T00:01:00Z"}
    volume = {"name": "v", "namespace": "shop", "claim": "db", "node": "n2", "replica": replica}
    found = archive.Backup({"created": "1970-01-01T00:09:00Z"}, {}, [], [], [volume], [])
    writing._keep_newer(str(path := tmp_path / "shelf.age"), found)
    path.touch()
    with pytest.raises(Failure, match=r"shop/db .* from 1970-01-01T00:01:00Z to 1970-01-01T00:09"):
        writing._keep_newer(str(path), found)
    os.utime(path, (59, 59))
    writing._keep_newer(str(path), found)


def test_the_restore_of_a_namespace_warns_only_of_what_that_namespace_lacks():
    missing = [
        "the volume shop/db: it is unreachable", "image localhost/shop:1: no node has it",
        "the volume shop-2/db: it is unreachable", "image localhost/shop:12: no node has it",
        "the volume pvc-1: it is unreachable",
    ]  # fmt: skip
    pods = [
        {"metadata": {"namespace": name}, "spec": {"containers": [{"image": image}]}}
        for name, image in (("shop", "localhost/shop:1"), ("shop-2", "localhost/shop:12"))
    ]
    found = archive.Backup({}, {}, pods, [], [], missing)
    said = [f"the backup lacks {problem}" for problem in missing]
    assert omissions.lacks(found, None) == said
    assert omissions.lacks(found, "shop") == said[:2]
    facts = {
        "a": layout.subject("volumes", {"name": "pvc-2", "namespace": "shop"}),
        "b": layout.subject("images", {"name": "localhost/shop:1"}),
        "c": layout.subject("images", {"name": "localhost/shop:12"}),
        missing[0]: layout.subject("paths", {"path": "/srv"}),
    }
    found = archive.Backup({}, {}, pods, [], [], list(facts), facts)
    assert omissions.lacks(found, "shop") == ["the backup lacks a", "the backup lacks b"]

"""Which kits `edgek protect` leaves, when it fails or is killed at any step."""

import base64
import itertools
import json
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from edgek.cli.protect import command, report
from edgek.client.failure import Failure
from edgek.client.routes import backups
from edgek.procedures.backups.repository import Repository
from edgek.procedures.hosts import person
from edgek.procedures.kit import kit_point, kits, probing, site
from edgek.procedures.protect import progress, survey
from edgek.storage.offsite import restic, states

GOOD, OTHER = "sftp:nas@nas.test:backups", "sftp:nas@nas.test:more"
FORBIDDEN = "sftp:nas@nas.test:/volume1/backups"
KIT, SITE, PASSWORD = "edgek-kit-offsite.txt", "5f" * 32, kits.PASSWORD


class Killed(BaseException):
    pass


class FakeSite:
    """An agent, its NAS and the person's home. The command is killed after `steps_left` changes."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home = home
        self.objects = {"secrets": {}, "backupschedules": {}}
        self.passwords = {}  # of the repositories that exist
        self.installed = set()  # the lines of authorized_keys
        self.steps_left = -1
        self.loses_answer = self.is_unreadable = False
        self.read_with = []
        self.remote = None
        monkeypatch.setattr(person, "home", lambda: str(home))
        monkeypatch.setattr(command, "Client", lambda: self)
        for name in ("create", "patch"):
            monkeypatch.setattr(site, name, getattr(self, name))
        monkeypatch.setattr(backups, "probe", self.probe)
        monkeypatch.setattr(subprocess, "run", self.ssh)
        monkeypatch.setattr(progress, "follow", lambda *_, **__: [])
        monkeypatch.setattr(survey, "gather", lambda _: {})
        monkeypatch.setattr(report, "text", lambda _, **_options: "")
        monkeypatch.setattr(
            Repository, "contents", lambda source, _: self.read(source._access.body())
        )
        monkeypatch.setattr(kit_point, "site_of", lambda _: SITE)
        for module, name in ((os, "replace"), (os, "unlink")):
            monkeypatch.setattr(module, name, self._as_step(getattr(module, name)))
        monkeypatch.delenv(PASSWORD, raising=False)

    def _as_step(self, change):
        def changing(*arguments, **options):
            change(*arguments, **options)
            self.step()

        return changing

    def step(self):
        self.steps_left -= 1
        if self.steps_left == 0:
            raise Killed

    def get(self, path):
        *_, plural, name = path.split("/")
        if name in self.objects:
            return {"items": list(self.objects[name].values())}
        if plural in self.objects:
            if name not in self.objects[plural]:
                raise Failure("not found", reason="NotFound")
            return self.objects[plural][name]
        return {
            "data": {"items": []},
            "cluster": {"caFingerprint": SITE, "node": "one"},
            "membership": {"me": "one", "members": [{"name": "one", "witness": False}]},
        }[name]

    def create(self, _client, doc):
        status = {"point": "4be1d07a"} if doc["kind"] == "BackupSchedule" else {}
        self.objects[f"{doc['kind'].lower()}s"][site.name_of(doc)] = doc | {"status": status}
        self.step()

    def patch(self, _client, kind, _namespace, name, changes):
        doc = self.get(f"{kind.lower()}s/{name}")
        for part, values in changes.items():
            doc[part] = {k: v for k, v in (doc[part] | values).items() if v is not None}
        self.step()

    def ssh(self, argv, input=b"", text=False, **_):
        said = "nas.test ssh-ed25519 AAAA\n" if argv[0] == "ssh-keyscan" else "installed\n"
        self.installed.update(input.splitlines()[:1])
        return SimpleNamespace(returncode=0, stdout=said if text else said.encode(), stderr=b"")

    def probe(self, _client, node, address, secret, *, create=False):
        answer = {"node": node, "message": "it failed"}
        if not secret:
            return answer | {"state": ""}
        if create and address == FORBIDDEN:
            return answer | {"state": states.UNUSABLE, "reason": "Denied"}
        if create:
            self.passwords[address] = secret[PASSWORD]
            self.step()
            if self.loses_answer:
                return answer | {"state": states.UNUSABLE, "reason": "Unreachable"}
        if address not in self.passwords:
            return answer | {"state": states.MISSING}
        opens = self.passwords[address] == secret[PASSWORD]
        return answer | {"state": states.OPEN if opens else states.PASSWORD, "id": address}

    def read(self, request):
        self.read_with.append(request)
        if self.is_unreadable:
            raise Failure("the repository is damaged")

    def protect(self, *arguments):
        return CliRunner().invoke(command.protect, ["--yes", *arguments], catch_exceptions=False)

    def kits(self):
        return {path.name: kits.read(path) for path in self.home.glob("edgek-kit*")}

    def require_every_password(self):
        kept = {(kit.repository, kit.secret[PASSWORD]) for kit in self.kits().values()}
        assert set(self.passwords.items()) <= kept
        for name, kit in self.kits().items():
            assert name.endswith(".pending") or kit.repository in self.passwords


@pytest.fixture
def fake(tmp_path, monkeypatch):
    return FakeSite(tmp_path, monkeypatch)


def test_a_failed_first_attempt_leaves_no_kit_and_takes_no_name(fake):
    with pytest.raises(Failure):
        fake.protect("--to", FORBIDDEN)
    assert not fake.kits()
    fake.protect("--to", GOOD)
    assert {name: kit.repository for name, kit in fake.kits().items()} == {KIT: GOOD}
    assert [list(each) for each in fake.objects.values()] == [["offsite"]] * 2
    assert len(fake.installed) == 1
    fake.require_every_password()


def test_the_key_of_a_failed_attempt_is_not_used_for_another_login(fake):
    with pytest.raises(Failure, match="may not create"):
        fake.protect("--to", FORBIDDEN)
    fake.protect("--to", "sftp:pi@nas.test:backups")
    assert (len(fake.installed), list(fake.kits())) == (2, [KIT])


@pytest.mark.parametrize("next_address", [GOOD, OTHER])
def test_no_password_is_lost_wherever_the_command_is_killed(tmp_path, next_address):
    for steps in itertools.count(1):
        with pytest.MonkeyPatch.context() as monkeypatch:
            (home := tmp_path / str(steps)).mkdir()
            fake = FakeSite(home, monkeypatch)
            fake.steps_left = steps
            try:
                fake.protect("--to", GOOD)
                break
            except Killed:
                fake.require_every_password()
            named = fake.kits().get(KIT)
            if named and next_address == OTHER and not fake.objects["backupschedules"]:
                fake.protect("--to", OTHER, "--kit", str(home / "edgek-kit-other.txt"))
            else:
                fake.protect("--to", next_address)
            fake.require_every_password()
            assert named in (None, fake.kits()[KIT])
            assert next_address == OTHER or list(fake.kits()) == [KIT]
    assert steps > 5


def test_a_repository_whose_making_was_not_confirmed_keeps_its_pending_kit(fake):
    fake.loses_answer = True
    for address in (GOOD, OTHER):
        with pytest.raises(Failure, match=r"\.pending"):
            fake.protect("--to", address)
    assert fake.kits().keys() == {f"{KIT}.pending", f"{KIT}.2.pending"}
    assert f"{KIT}.pending does not open these backups" in fake.protect("--to", OTHER).output
    fake.protect("--to", GOOD)
    assert fake.kits().keys() == {KIT, "edgek-kit-offsite-2.txt"}
    fake.require_every_password()


def test_a_named_kit_is_never_replaced_by_that_of_another_repository(fake):
    fake.protect("--to", GOOD)
    before = fake.kits()
    fake.objects = {"secrets": {}, "backupschedules": {}}
    with pytest.raises(Failure, match="kit of other backups"):
        fake.protect("--to", OTHER)
    assert (fake.kits(), list(fake.passwords)) == (before, [GOOD])


def test_the_command_ends_by_reading_with_nothing_but_the_kit(fake):
    assert json.loads(fake.protect("--to", GOOD, "-o", "json").stdout)["kitProven"]
    before = fake.kits()
    assert fake.read_with == [{"bandwidth": 0, "repository": GOOD, "secret": before[KIT].secret}]
    fake.is_unreadable = True
    with pytest.raises(Failure, match="could not be read back: the repository is damaged"):
        fake.protect("--to", GOOD)
    assert fake.kits() == before


def test_a_kit_is_written_again_over_another_only_if_it_is_proven(fake):
    fake.protect("--to", GOOD)
    before = fake.kits()[KIT]
    fake.objects["secrets"]["offsite"]["data"]["identity"] = base64.b64encode(b"new").decode()
    fake.is_unreadable = True
    with pytest.raises(Failure, match="is unchanged"):
        fake.protect("--kit", str(fake.home / KIT))
    assert fake.kits()[KIT] == before
    assert "not proven" in fake.protect("--kit", str(fake.home / "copy.txt")).output
    fake.is_unreadable = False
    fake.protect("--kit", str(fake.home / KIT))
    assert fake.kits()[KIT] == kits.read(fake.home / "copy.txt") != before


def test_hosts_with_disks_of_one_size_get_no_repository_that_only_one_sees(fake, monkeypatch):
    def probe(client, node, *arguments, **options):
        disk = {"nearest": "/mnt", "sizeBytes": 9, "freeBytes": 9, "holdsData": True}
        absent = {"node": node, "state": states.NO_DIRECTORY, "disk": disk, "uid": 9, "gid": 9}
        return fake.probe(client, node, *arguments, **options) if node in made_on else absent

    made_on = []
    monkeypatch.setattr(backups, "probe", probe)
    monkeypatch.setattr(probing, "run", lambda _client, _command, node: made_on.append(node))
    monkeypatch.setattr(site, "hosts", lambda _: [{"name": n, "address": n} for n in "ab"])
    with pytest.raises(Failure, match="do not see the same"):
        fake.protect("--to", "/mnt/backups")
    assert (made_on, fake.passwords, fake.kits()) == (["a"], {}, {})


@pytest.mark.parametrize(
    ("said", "told"),
    [
        ("Lstat: permission denied", "accepts the key, but"),
        ("nas@nas.test: Permission denied (publickey).", "does not accept the key"),
    ],
)
def test_a_closed_folder_is_not_blamed_on_the_key(fake, monkeypatch, said, told):
    failure = restic.Restic(GOOD, [], {}, Path(os.devnull)).failure(said.encode())
    denied = {"state": states.UNUSABLE, "reason": failure.reason, "message": failure.message}
    monkeypatch.setattr(backups, "probe", lambda *it, **_: denied if it[-1] else fake.probe(*it))
    with pytest.raises(Failure, match=told):
        fake.protect("--to", GOOD)

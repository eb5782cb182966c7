"""Sets up the backups: tries the repository from every host, and writes the kit and the objects.

The order is that of what depends on what: the pending kit, the repository, the kit, the Secret, the
schedule. A run that was interrupted finds its password in a kit or in the Secret.
"""

from __future__ import annotations

import secrets
import shlex
from collections import ChainMap

from edgek.api.answers.backups import Probe
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import backups
from edgek.procedures.backups import repository
from edgek.procedures.hosts import person
from edgek.procedures.kit import probing, site
from edgek.procedures.kit.kits import PASSWORD, Kit
from edgek.procedures.kit.probing import Agree
from edgek.procedures.protect import kit_file, sftp
from edgek.storage.offsite import states
from edgek.util.humanize import binary_size

PASSWORD_TRIES = 3
_DENIED = ("Denied", "FileDenied")
_NO_LOGIN = (*_DENIED, "NoSftp")  # The line in authorized_keys may be missing or unfit.
_S3_KEYS = {"AWS_ACCESS_KEY_ID": "Access key id", "AWS_SECRET_ACCESS_KEY": "Secret access key"}


class Backups:
    """`check` comes first. `lines` are then the plan, and `set_up` carries it out."""

    def __init__(
        self,
        client: Client,
        console: Console,
        address: str,
        kit: str | None,
        credentials: str | None,
    ) -> None:
        self._client = client
        self._console = console
        self.slot = site.slot(self._client, repository.address_of(address))
        self.address = self.slot.address
        self.kit_path = kit_file.path_for(self.slot.name, kit)
        given = site.trimmed(repository.given_credentials(credentials))
        if not self.address.startswith("s3:"):  # The shell may have keys for something else.
            given = {key: text for key, text in given.items() if not key.startswith("AWS_")}
        known = [self.slot.secret, *kit_file.secrets_for(self.kit_path, self.address)]
        self._secret = dict(ChainMap(given, *map(dict, known)))
        passwords = (each[PASSWORD] for each in (*known, given) if PASSWORD in each)
        self._passwords = list(dict.fromkeys(passwords))
        self._hosts = site.hosts(self._client)
        self._nodes = list[str]()  # those that can try the repository
        self._warnings = list[str]()
        self._command = list[str]()  # It makes the repository's directory.
        self._is_new = True
        self.lines = list[str]()

    def check(self, data_bytes: int, agree: Agree) -> None:
        """Get the credentials, and try them from every host. Raises Failure."""
        answers = self._first_look()
        self._secret[PASSWORD] = (*self._passwords, secrets.token_urlsafe(24))[0]
        if self.address.startswith("/"):
            self._check_disk(answers, agree)
        elif self.address.startswith("s3:"):
            self._ask_for_s3_keys()
        else:
            self._log_in(agree)
        if not self._command:
            self._try_everywhere()
        used = (self.slot.schedule or {}).get("status", {}).get("repository")
        if self._is_new and used == self.address:
            anew = f"edgek delete backupschedule {self.slot.name}"
            hint = f"mount its disk; or to start a new repository, first run: {anew}"
            raise Failure(f"the repository that was at {self.address} is gone", hint)
        free = answers[0]["disk"]["freeBytes"] if "disk" in answers[0] else data_bytes
        if self._is_new and free < data_bytes:
            sizes = f"{binary_size(free)} free, and the data takes {binary_size(data_bytes)}"
            raise Failure(f"the disk of {self.address} has {sizes}", "name a larger disk")
        self._warnings += kit_file.check(
            self._client, self.kit_path, kit_file.kit_of(self._client, self.slot, self._secret)
        )
        self.lines = self._describe()

    def _describe(self) -> list[str]:
        lines = []
        if self._command:
            lines.append(f"Make the directory: {probing.shown(self._command)}")
        lines.append(f"Write the recovery kit, with the repository's password, to {self.kit_path}.")
        which = "a new restic repository" if self._is_new else "the restic repository"
        when = "every night" if self.slot.schedule is None else "on its schedule"
        lines.append(f"Back up to {which} at {self.address}, now and {when}.")
        for other in site.every(self._client, "BackupSchedule"):
            if site.name_of(other) != self.slot.name:
                end = f"edgek delete backupschedule {site.name_of(other)}"
                lines.append(
                    f"Keep the backups to {other['spec']['repository']}; `{end}` ends them."
                )
        return lines + [f"Warning: {warning}" for warning in self._warnings]

    def set_up(self) -> None:
        """Raises Failure."""
        kit = kit_file.kit_of(self._client, self.slot, self._secret)
        if self._command:
            probing.run(self._client, self._command, self._nodes[0])
            self._try_everywhere()  # Only the new directory tells disks of one size apart.
        if self._is_new:
            self._create(kit)
        self._require_same_slot()
        kit_file.write(self._client, self.kit_path, kit, self._console)
        site.store_secret(self._client, self.slot, self._secret)
        site.note_kit(self._client, self.slot)
        site.start_backup(self._client, self.slot)

    def _create(self, kit: Kit) -> None:
        """Make the repository, and open it from every host. Its password is in a pending kit from
        before the first write, and stays there unless no repository has come of it."""
        earlier = kit_file.pending_with(self.kit_path, kit)
        pending = earlier or kit_file.write_pending(self.kit_path, kit)
        try:
            made = self._probe(self._nodes[0], create=True)
            if made["state"] != states.OPEN:
                if not earlier and self._probe(self._nodes[0])["state"] == states.MISSING:
                    pending.unlink()
                raise self._not_created(made)
            self._require_one([self._probe(node) for node in self._nodes[1:]], made)
        except Failure as failure:
            if pending.exists():
                kept = f"The repository may exist, so its password is kept in {pending}."
                failure.hint = "\n  ".join(filter(None, (failure.hint, kept)))
            raise

    def _not_created(self, answer: Probe) -> Failure:
        if self.address.startswith("sftp:") and answer.get("reason") in (*_DENIED, "Missing"):
            login = sftp.login_of(self.address)
            return Failure(
                f"{login} can log in, but may not create {self.address}, so no backup is set up",
                "a NAS often has other paths over SFTP than in its shell; name a folder that "
                f"this command shows: {sftp.browse_command(login)}",
            )
        return self._failure(answer)

    def _require_same_slot(self) -> None:
        """Raise Failure if the Secret has become another repository's since the first look."""
        if site.slot(self._client, self.address).secret_name != self.slot.secret_name:
            raise Failure("other backups were set up meanwhile", "run this command again")

    def _probe(self, node: str, *, create: bool = False) -> Probe:
        return backups.probe(self._client, node, self.address, self._secret, create=create)

    def _first_look(self) -> list[Probe]:
        """Find the hosts that answer, and check their programs."""
        answers = list[Probe]()
        for name in (host["name"] for host in self._hosts):
            try:
                answers.append(backups.probe(self._client, name, self.address, {}))
                self._nodes.append(name)
            except Failure as failure:
                if not answers:
                    raise
                self._warnings.append(f"{name} could not try the repository: {failure.message}")
        probing.require_programs(answers)
        return answers

    def _check_disk(self, answers: list[Probe], agree: Agree) -> None:
        first = answers[0]
        disk = first["disk"]
        for other in answers[1:]:
            seen = other["disk"]
            if (seen["nearest"], seen["sizeBytes"]) != (disk["nearest"], disk["sizeBytes"]):
                owner = max(first, other, key=lambda answer: len(answer["disk"]["nearest"]))
                raise self._not_shared(owner["node"])
        command = probing.directory_command(self._client, self.address, first)
        if first["state"] == states.CLOSED:
            agree([f"{self.address} must belong to the user edgek: {probing.shown(command)}"])
            probing.run(self._client, command, first["node"])
        else:
            self._command = command
        if disk["holdsData"] or disk["isSystem"]:
            which = "the same disk as your data" if disk["holdsData"] else "the system's disk"
            self._warnings.append(
                f"{self.address} is on {which}, and dies with it. If you meant another disk, "
                "mount that first."
            )

    def _not_shared(self, node: str) -> Failure:
        """Explain why a disk of one host does not do, and give the commands that do."""
        user = person.login().pw_name
        host = next(each["address"] or node for each in self._hosts if each["name"] == node)
        over_sftp = shlex.quote(f"sftp:{user}@{host}:{self.address}")
        owner_and_path = shlex.join([user, self.address])
        commands = [f"sudo install -d -o {owner_and_path}"]
        if self.slot.schedule:  # Its backups stay, and the new schedule opens them.
            ending = f"sudo edgek delete backupschedule {self.slot.name}"
            commands = [ending, f"sudo chown -R {owner_and_path}"]
        shown = "".join(f"    {command}\n" for command in commands)
        return Failure(
            f"the hosts do not see the same {self.address}. Each host sends its own data, also "
            "after a failover, so all must reach the repository",
            f"if the disk is on {node}, let them reach it over SFTP. Run there:\n{shown}"
            f"  and repeat this command with: --to {over_sftp}\n"
            f"  While {node} is dead, there are then no backups. A NAS or S3 avoids that.",
        )

    def _ask_for_s3_keys(self) -> None:
        for key, title in _S3_KEYS.items():
            if key in self._secret:
                continue
            if not self._console.can_ask:
                hint = f"set {' and '.join(_S3_KEYS)}, or run this in a terminal"
                raise Failure("the bucket's keys are missing", hint)
            is_secret = key == "AWS_SECRET_ACCESS_KEY"
            self._secret[key] = self._console.prompt(title, hidden=is_secret).strip()

    def _log_in(self, agree: Agree) -> None:
        """Get a key that the server accepts. It is stored first, so a later run has the same."""
        login = sftp.login_of(self.address)
        is_known = {"identity", "known_hosts"} <= self._secret.keys()
        if is_known and self._probe(self._nodes[0]).get("reason") not in _NO_LOGIN:
            return
        identity = self._secret.get("identity") or sftp.new_identity()
        server = sftp.server_of(login)
        line, host_key = sftp.authorized_line(identity, server), server.host_key
        trusted = self._secret.get("known_hosts", host_key)
        if host_key.split()[1] in trusted and host_key.split()[2] not in trusted:
            hint = "if you know why, put its new `known_hosts` in a folder, and add --credentials"
            raise Failure(f"{login.host} has another key now: {sftp.fingerprint(host_key)}", hint)
        agree(
            [
                f"{login.host} identifies itself as {sftp.fingerprint(host_key)}.",
                f"Your ssh now installs a key for {login}, with which every host can read and "
                "write that login's files.",
            ]
        )
        keys = {"identity": identity, "known_hosts": trusted}
        self._secret |= keys
        self._require_same_slot()
        site.store_secret(self._client, self.slot, keys)
        sftp.install(login, line, can_ask=self._console.can_ask)
        answer = self._probe(self._nodes[0])
        if answer.get("reason") == "FileDenied":
            hint = f"give that folder and its files to {login.user}, or name a new folder"
            raise Failure(f"{login} accepts the key, but may not use {self.address}", hint)
        if answer.get("reason") == "Denied":
            message = f"{login} does not accept the key of the backups yet"
            raise Failure(message, sftp.by_hand(login, line, server))

    def _try_everywhere(self) -> None:
        first = self._with_password()
        if first["state"] not in (states.OPEN, states.MISSING):
            raise self._failure(first)
        self._is_new = first["state"] == states.MISSING
        self._require_one([self._probe(node) for node in self._nodes[1:]], first)

    def _with_password(self) -> Probe:
        """Try the known passwords, and then ask for that of a repository that exists."""
        answer = self._probe(self._nodes[0])
        others = [*kit_file.other_passwords(self.kit_path, self.address), *self._passwords[1:]]
        for _ in range(PASSWORD_TRIES + len(others)):
            if answer["state"] != states.PASSWORD:
                return answer
            if others:
                self._secret[PASSWORD] = others.pop()
            elif self._console.can_ask:
                title = f"The password of the repository at {self.address}"
                self._secret[PASSWORD] = self._console.prompt(title, hidden=True).strip()
            else:
                break
            answer = self._probe(self._nodes[0])
        if answer["state"] == states.PASSWORD:
            hint = f"name its recovery kit with --kit, or set {PASSWORD}"
            raise Failure(f"{self.address} has a repository, whose password is missing", hint)
        return answer

    def _require_one(self, answers: list[Probe], first: Probe) -> None:
        """Raise Failure unless every host has found what the first one has."""
        for answer in answers:
            if (answer["state"], answer.get("id")) == (first["state"], first.get("id")):
                continue
            if self.address.startswith("/") and answer["state"] in (states.CLOSED, states.BLOCKED):
                if probing.has_mount_options(answer):
                    raise probing.not_writable(self.address, answer)
                message = f"the user edgek of {answer['node']} may not write to {self.address}"
                raise Failure(message, "give it the same uid on all hosts, or use SFTP")
            if self.address.startswith("/"):
                raise self._not_shared(first["node"])
            raise self._failure(answer)

    def _failure(self, answer: Probe) -> Failure:
        problem = answer["message"] or f"{self.address} is not the repository that the others see"
        return Failure(f"on {answer['node']}, {problem}")

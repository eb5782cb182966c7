"""The two real workers of a transfer, joined without agents. They need root."""

import io
import json
import subprocess
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

from edgek.storage.copies.workers import worker_command
from edgek.storage.layout import on_disk
from edgek.storage.worker import wire

NAME = "replica-r"


class Broken(Exception):
    """The receiver has failed or died."""


class Replica:
    """A copy of `source` in the class directory `directory`."""

    def __init__(self, source, directory):
        self.source, self.directory = source, directory
        self.place = directory / on_disk.COPIES / NAME
        self.command = worker_command
        self.is_local = False
        self.unpaused = []  # A function for each last pass that is told `again`, called before it.
        self.stream = self.asked = b""  # what the sender and the receiver wrote in the last pass

    def data(self):
        return self.place / str(on_disk.read_copy(str(self.place))["generation"]) / "data"

    def walks(self):
        """Return how often the last pass has walked the source."""
        sent = frames(io.BytesIO(self.stream))
        return sum(message.get("do") == "pages" for message, _ in sent)

    def receiver(self, pauses=True):
        record = {"name": NAME, "claim_uid": "u", "epoch": 1, "node": "b", "sender": "a"}
        return self.command(
            "receive", directory=str(self.directory), name=NAME, record={**record, "owner": {}},
            pauses=pauses, verify=False, guarded=True, moved="",
            source=str(self.source) if self.is_local else "",
        )  # fmt: skip

    def renew(self, paused=list, resumed=list, *, first="pass", pauses=True):
        """Make a pass, and return the record. `paused` is called before the last listing, and
        `resumed` at the end of the pause. The receiver runs the code `first` before its job."""
        argv = [each.replace("; main()", f"\n{first}\nmain()") for each in self.receiver(pauses)]
        sent, self.asked = bytearray(), b""
        with (
            _started(argv) as receiver,
            _started(self.command("send", source=str(self.source))) as sender,
        ):
            self.pids = sender.pid, receiver.pid

            def forward():
                with suppress(BrokenPipeError):
                    while data := sender.stdout.read1():
                        sent.extend(data)
                        receiver.stdin.write(data)
                        receiver.stdin.flush()
                    receiver.stdin.close()

            (thread := threading.Thread(target=forward)).start()
            try:
                return self._relay(receiver, sender, paused, resumed)
            finally:
                sender.kill()
                thread.join()
                self.stream = bytes(sent)

    def _relay(self, receiver, sender, paused, resumed):
        for message, frame in frames(receiver.stdout):
            do = message.get("do")
            if do == "error":
                raise Broken(message["message"])
            if do == "done":
                return message["copy"]
            if message.get("last"):
                (self.unpaused[0] if self.unpaused else paused)()
            if do == "commit" and self.unpaused:
                self.unpaused.pop(0)
                self.asked += frame
                sender.stdin.write(wire.message("again"))
                sender.stdin.flush()
                continue
            if do == "commit":
                resumed()
            if do != "progress":
                self.asked += frame
                sender.stdin.write(frame)
                sender.stdin.flush()
        raise Broken(f"code {receiver.wait()}")


class Point(Replica):
    """A snapshot of `source` that shares files with the snapshot `basis`."""

    def __init__(self, source, directory, name, basis=""):
        super().__init__(source, directory)
        self.name = name
        self.basis = basis
        self.records_digests = False  # A release's worker does not know the argument.
        self.place = directory / on_disk.COPIES / name

    def receiver(self, pauses=True):
        job = json.loads(super().receiver(pauses)[-1])
        job["record"]["name"] = self.name
        job.update(name=self.name, basis=self.basis, source=str(self.source), guarded=False)
        if self.records_digests:
            job["records_digests"] = True
        return self.command(**job)

    def rewind(self, saved, first="pass", **scope):
        """Rewind the source to this snapshot. `saved` is the Point with its present files."""
        whole = {"only": "", "parts": [""], "spared": [], "left_out": [], "own": []}
        _run(
            first,
            "rewind",
            folder=str(self.source),
            target=str(self.data().parent),
            saved=str(saved.data().parent) if saved else "",
            abandoned=[],
            is_remote=False,
            **whole | scope,
        )

    def keep(self, fetched, first="pass"):
        """Make the tree `fetched`, in the class directory, this snapshot."""
        job = {"directory": str(self.directory), "name": self.name, "record": {"claim_uid": "u"}}
        _run(first, "keep", source=str(fetched), only="", live=str(self.source), **job)

    def survey(self):
        """Return what a rewind of the whole source to this snapshot would do."""
        whole = {"only": "", "basis": "", "parts": [""], "spared": [], "left_out": []}
        target = str(self.data().parent)
        return json.loads(_run("pass", "survey", folder=str(self.source), target=target, **whole))

    def ask(self, do, **job):
        """Return the answer of a query about this snapshot."""
        return json.loads(_run("pass", do, place=str(self.place), **job))

    def remove(self, first="pass"):
        _run(first, "remove", directory=str(self.directory), name=self.name)


def _run(first, do, **job):
    """Have a worker run the code `first` and then a job."""
    argv = [word.replace("; main()", f"\n{first}\nmain()") for word in worker_command(do, **job)]
    done = subprocess.run(argv, capture_output=True, check=False)
    if done.returncode:
        raise Broken(done.stderr.decode() or f"code {done.returncode}")
    return done.stdout


def read_bytes(pid="self"):
    """Return how much a process has read so far, also from the page cache and from pipes."""
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


def frames(file):
    while head := file.read(wire.HEAD.size):
        is_message, length = wire.HEAD.unpack(head)
        body = file.read(length)
        yield json.loads(body) if is_message else {}, head + body


@contextmanager
def _started(argv):
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        process.stdout.close()
        with suppress(BrokenPipeError):
            process.stdin.close()


@contextmanager
def mounted(image: Path, kind="", size=""):
    """Mount an image on a loop device. With `kind`, first make that file system in it."""
    if kind:
        eager = ["-E", "lazy_itable_init=0,lazy_journal_init=0", "-b", "4096"] * (kind == "ext4")
        subprocess.run(["truncate", "-s", size, image], check=True)
        subprocess.run([f"mkfs.{kind}", "-q", *eager, image], check=True)
    (place := image.with_suffix(".mount")).mkdir(exist_ok=True)
    subprocess.run(["mount", "-o", "loop", image, place], check=True)
    try:
        yield place
    finally:
        subprocess.run(["umount", "--lazy", place], check=True)

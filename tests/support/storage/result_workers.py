"""The two real workers that copy a pod's results, joined without agents."""

import json
import subprocess
from contextlib import contextmanager, suppress

from edgek import LOCATION
from edgek.storage.programs import python_module
from edgek.storage.worker import results, wire
from tests.support.storage.copy_workers import frames

LOGS = {"main": b"fitting\ndone\n"}


class Cut(Exception):
    """A test raises it to kill both workers."""


class Copy:
    """One pod's results. After `run`, `failure` has the error of a worker, or is None."""

    def __init__(self, source, claim, uid="pod-1", folder="fit/0", logs=LOGS):
        self.source, self.claim, self.logs = source, claim, logs
        self.job = {"uid": uid, "folder": folder, "promised": 0, "reserve": (0.15, 1 << 30)}
        self.texts, self.mounts = {}, {"/out": ""}
        self.workers = []  # the processes of the last run
        self.trees = {}  # for the job "send" or "receive", the folder of another version's code
        self.hidden, self.folder = claim / results.INCOMING / uid, claim / folder

    def run(self, before=lambda _step, _message: None):
        """Return whether the receiver has said "done". `before` is called before it gets each of
        the sender's frames, with that frame's number and message."""
        self.stream, self.failure = b"", None
        job = {"do": "send", "source": str(self.source), "mounts": self.mounts}
        with self._started(**job) as sender, suppress(Cut):
            self.workers = [sender]
            for name, text in self.texts.items():
                say(sender, wire.message("text", name=name))
                say(sender, wire.frame(False, text) + wire.frame(False, b""))
            for container, text in self.logs.items():
                say(sender, wire.message("log", container=container))
                say(sender, wire.frame(False, text) * bool(text) + wire.frame(False, b""))
            say(sender, wire.message("begin"))
            sent = frames(sender.stdout)
            self.offer = next(message for message, _ in sent if message["do"] == "offer")
            return self.receive(self.offer["size"], sent, lambda frame: say(sender, frame), before)
        return False

    def receive(self, size, sent, answer=len, before=lambda *_: None):
        """Give a receiver the frames `sent`, and pass its other messages to `answer`."""
        self.stream, steps = b"", enumerate(sent)
        with self._started(do="receive", root=str(self.claim), size=size, **self.job) as receiver:
            self.workers.append(receiver)
            say(receiver, wire.message("begin"))
            for message, frame in frames(receiver.stdout):
                if message["do"] == "done":
                    return True
                if message["do"] != "next":
                    answer(frame)
                    continue
                step, (message, frame) = next(steps)
                before(step, message)
                self.stream += frame
                say(receiver, frame)
            self.failure = json.loads(receiver.stderr.read())
        return False

    def _started(self, **job):
        return started(self.trees.get(job["do"]), **job)


def say(worker, data):
    worker.stdin.write(data)
    worker.stdin.flush()


@contextmanager
def started(tree=None, **job):
    argv, pipe = [*python_module(results.__name__), json.dumps(job)], subprocess.PIPE
    if tree:
        argv[argv.index(LOCATION)] = str(tree)
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe) as process:
        try:
            yield process
        finally:
            process.kill()

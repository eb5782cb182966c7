"""The system calls behave as their twins in `os` and `signal` do."""

import os
import select
import signal
import subprocess

import pytest

from edgek import syscalls


def test_a_process_is_signalled_and_awaited_by_its_descriptor():
    with subprocess.Popen(["sleep", "60"]) as process, open(syscalls.pidfd_open(process.pid)) as fd:
        assert not os.get_inheritable(fd.fileno())
        assert select.select([fd], [], [], 0)[0] == []
        syscalls.pidfd_send_signal(fd.fileno(), signal.SIGTERM)
        assert select.select([fd], [], [], 30)[0] == [fd]
        assert process.wait() == -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            syscalls.pidfd_send_signal(fd.fileno(), signal.SIGTERM)
    with pytest.raises(ProcessLookupError):
        syscalls.pidfd_open(process.pid)


def test_a_file_in_memory_has_its_name_and_is_not_inherited():
    with open(syscalls.memfd_create("pem"), "wb") as file:
        assert os.readlink(f"/proc/self/fd/{file.fileno()}") == "/memfd:pem (deleted)"
        assert not os.get_inheritable(file.fileno())

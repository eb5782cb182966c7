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


def test_a_program_gets_its_own_session_and_only_what_it_is_given(tmp_path):
    script = 'echo "$1$NAME"; cut -d" " -f6 /proc/$$/stat; grep ^Sig[BI] /proc/$$/status'
    with open(os.devnull) as nothing, (tmp_path / "output").open("w") as output:
        fds = [nothing.fileno(), output.fileno()]
        env = {"NAME": "é", "PATH": os.defpath}
        pid = syscalls.spawn_in_new_session(["sh", "-c", script, "sh", "\udcff"], env, fds)
    assert os.waitpid(pid, 0) == (pid, 0)
    said, session, _, _, _, ignored = (tmp_path / "output").read_bytes().split()
    assert (said, int(session)) == (b"\xff\xc3\xa9", pid)
    assert not int(ignored, 16) & 1 << signal.SIGPIPE - 1  # Python ignores it.


def test_a_program_that_cannot_start_is_an_error():
    with pytest.raises(FileNotFoundError, match="no-such-program"):
        syscalls.spawn_in_new_session(["no-such-program"], {}, [])
    with pytest.raises(OSError, match="NUL"):
        syscalls.spawn_in_new_session(["true", "a\0b"], {}, [])

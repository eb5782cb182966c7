"""System calls of Linux that `os` and `signal` lack in portable builds of Python.

Those builds, also the one in edgek's single file, are compiled against old headers. The zygote
imports this module, so it imports neither `os` nor `signal`. Sources: pidfd_open(2),
pidfd_send_signal(2), memfd_create(2).
"""

import ctypes
import posix

# Calls that were added since Linux 5.1 have the same number on all architectures.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
_MFD_CLOEXEC = 1
_libc = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that becomes readable when the process ends. Raises OSError."""
    return _checked(_libc.syscall(_PIDFD_OPEN, pid, 0))


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Raises OSError."""
    _checked(_libc.syscall(_PIDFD_SEND_SIGNAL, pidfd, int(number), None, 0))


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory, which no program inherits. Raises OSError."""
    return _checked(_libc.memfd_create(name.encode(), _MFD_CLOEXEC))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, posix.strerror(number))
    return result

"""Calls of Linux and its C library that `os` and `signal` lack in portable builds of Python.

Those builds, also the one in edgek's single file, are compiled against old headers. The zygote
imports this module, so it imports neither `os` nor `signal`. Sources: pidfd_open(2),
pidfd_send_signal(2), memfd_create(2), posix_spawn(3).
"""

import ctypes
import errno
import posix

# Calls that were added since Linux 5.1 have the same number on all architectures.
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
_MFD_CLOEXEC = 1
_SPAWN_SETSIGDEF, _SPAWN_SETSIGMASK, _SPAWN_SETSID = 0x04, 0x08, 0x80
_OPAQUE_BYTES = 1024  # more than any of posix_spawn's structures and a set of signals take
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


def spawn_in_new_session(argv: list[str], env: dict[str, str], fds: list[int]) -> int:
    """Start a program from this process's PATH, and return its pid. Raises OSError.

    It has `fds` as its descriptors 0, 1, 2 and so on, and no signal is blocked or ignored."""
    arguments = _strings(argv)
    variables = _strings([f"{name}={value}" for name, value in env.items()])
    actions, attributes, no_signals, all_signals = (
        ctypes.create_string_buffer(_OPAQUE_BYTES) for _ in range(4)
    )
    _libc.sigfillset(all_signals)
    _libc.posix_spawnattr_init(attributes)
    _libc.posix_spawnattr_setsigmask(attributes, no_signals)
    _libc.posix_spawnattr_setsigdefault(attributes, all_signals)
    _libc.posix_spawnattr_setflags(attributes, _SPAWN_SETSIGDEF | _SPAWN_SETSIGMASK | _SPAWN_SETSID)
    _libc.posix_spawn_file_actions_init(actions)
    pid = ctypes.c_int()
    try:
        for number, fd in enumerate(fds):
            _raise_for(_libc.posix_spawn_file_actions_adddup2(actions, fd, number), argv[0])
        started = (ctypes.byref(pid), arguments[0], actions, attributes, arguments, variables)
        _raise_for(_libc.posix_spawnp(*started), argv[0])
    finally:
        _libc.posix_spawn_file_actions_destroy(actions)
    return pid.value


def _strings(texts: list[str]) -> ctypes.Array[ctypes.c_char_p]:
    """Return an array of C strings that ends with a null pointer."""
    if any("\0" in text for text in texts):
        raise OSError(errno.EINVAL, "an argument contains a NUL byte")
    encoded = [text.encode(errors="surrogateescape") for text in texts]
    return (ctypes.c_char_p * (len(encoded) + 1))(*encoded)


def _raise_for(number: int, program: str) -> None:
    if number:
        raise OSError(number, posix.strerror(number), program)


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, posix.strerror(number))
    return result

"""A pass reads an open file only if that may have changed, and then misses no change."""

import ctypes
import fcntl
import mmap
import os
import platform
import select
import sqlite3
import struct
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, contextmanager
from random import Random

import lmdb
import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.worker import listing, writers
from tests.integration.storage.copies.copying import MIB, disk, put, tree
from tests.support import privileges
from tests.support.storage.copy_workers import Replica, read_bytes

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
SIZE = 8 * MIB
IDLE_AT_ONCE = "from edgek.storage.worker import writers; writers.IDLE_NS = 0"
COUNTS_DIGESTS = """
import hashlib, os
def sha256(data, real=hashlib.sha256, log=os.open({log!r}, os.O_WRONLY | os.O_APPEND)):
    os.write(log, b"." * (len(data) >> 16))
    return real(data)
hashlib.sha256 = sha256
"""
# For each line of its input, it stores a byte through a mapping.
MAPPER = """
import mmap, os, sys
mapping = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)
for line in sys.stdin:
    mapping[0] = int(line)
    print(flush=True)
"""


def sending_after(code, prefix=()):
    """Return a `Replica.command` whose sender first runs this code."""

    def command(do, **job):
        argv = worker_command(do, **job)
        if do != "send":
            return argv
        return [*prefix, *(word.replace("; main()", f"\n{code}\nmain()") for word in argv)]

    return command


@pytest.fixture
def replica(tmp_path):
    with disk(tmp_path / "ext4.img", "ext4", "64M") as place:
        replica = Replica(place / "source", tmp_path / "class")
        replica.source.mkdir()
        replica.command = sending_after(IDLE_AT_ONCE)
        yield replica


@pytest.fixture
def big(replica):
    (replica.source / "big").write_bytes(Random(0).randbytes(SIZE))
    return replica.source / "big"


def settle():
    time.sleep(0.07)  # A file that has just changed is read again in any case.


def readings(replica, paused=list, **options):
    """Make a pass and check it. Return how often it read the large file ahead, and in the pause."""
    marks = []

    def mark():
        marks.append(read_bytes(replica.pids[0]))

    settle()
    record = replica.renew(lambda: (paused(), settle(), mark()), mark, **options)
    assert (tree(replica.data()), record["atomic"]) == (tree(replica.source), True)
    return marks[0] // SIZE, (marks[1] - marks[0]) // SIZE


def is_unstable(path):
    settle()
    return next(listing.walk(os.fsencode(path))).unstable


@contextmanager
def mapped(path, flags, prot):
    """Map a file's first page and close its descriptor, which the module mmap cannot do."""
    libc = ctypes.CDLL(None)
    libc.mmap.restype = ctypes.c_void_p
    fd = os.open(path, flags)
    address = ctypes.c_void_p(libc.mmap(None, 4096, prot, mmap.MAP_SHARED, fd, ctypes.c_long(0)))
    os.close(fd)
    try:
        yield address
    finally:
        libc.munmap(address, 4096)


def test_a_file_that_is_only_mapped_for_reading_is_not_read(replica, big):
    with mapped(big, os.O_RDONLY, mmap.PROT_READ):
        readings(replica)
        assert readings(replica) == (0, 0)


def test_a_mapping_for_reading_that_can_be_made_writable_is_a_writer(replica, big):
    protect = ctypes.CDLL(None).mprotect
    with mapped(big, os.O_RDWR, mmap.PROT_READ) as address:

        def store(value):
            assert not protect(address, 4096, mmap.PROT_READ | mmap.PROT_WRITE)
            ctypes.memset(address, value, 1)
            assert not protect(address, 4096, mmap.PROT_READ)

        store(1)
        assert readings(replica, lambda: store(2)) == (1, 1)


def test_an_idle_database_is_not_read_until_it_changes(replica):
    with closing(sqlite3.connect(replica.source / "db", isolation_level=None)) as database:
        database.execute("create table t as select 0 as n, randomblob(?) as padding", (SIZE,))
        database.execute("create table counter as select 0 as n")

        def change():
            database.execute("update counter set n = n + 1")

        readings(replica)
        assert readings(replica) == (0, 0)
        assert readings(replica, change) == (0, 1)
        change()
        assert readings(replica) == (1, 0)


def test_a_mapped_database_is_read_while_it_is_open_and_once_more(replica):
    with lmdb.open(str(replica.source), map_size=2 * SIZE, writemap=True, sync=False) as database:

        def store(key, value):
            with database.begin(write=True) as transaction:
                transaction.put(key, value)

        store(b"padding", Random(0).randbytes(SIZE))
        for number in range(2):
            assert readings(replica, lambda n=number: store(b"key", b"%d" % n))[1]
        store(b"key", b"last")
    assert readings(replica)[0]
    assert readings(replica) == (0, 0)


def test_a_mapping_that_comes_and_goes_between_two_readings_is_noticed(replica, big):
    with big.open("r+b") as file:

        def store_briefly():
            with mmap.mmap(file.fileno(), 0) as mapping:
                mapping[0] ^= 1  # It reads first, which maps the page.

        readings(replica)
        store_briefly()
        assert readings(replica) == (1, 0)
        assert readings(replica, store_briefly) == (0, 1)


def test_the_mapping_of_a_hidden_process_is_noticed_in_an_idle_open_file(replica, big):
    hides_others = ["unshare", "--pid", "--kill-child", "--mount-proc"]
    opens = f"{IDLE_AT_ONCE}; held = open({str(big)!r}, 'r+b')"
    replica.command = sending_after(opens, hides_others)
    argv = [sys.executable, "-S", "-c", MAPPER, big]
    with subprocess.Popen(argv, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as mapper:
        for number in range(2):
            mapper.stdin.write(b"%d\n" % number)
            mapper.stdout.readline()
            readings(replica)


def test_an_open_file_is_idle_only_after_a_minute_by_the_clock(big, monkeypatch):
    changed_ns = big.stat().st_ctime_ns
    with big.open("ab"):
        for age_s, expected in {5: True, 59: True, 61: False, -3600: True}.items():
            monkeypatch.setattr(time, "time_ns", lambda s=age_s: changed_ns + s * 10**9)
            assert is_unstable(big) == expected, age_s


def test_a_file_that_is_open_for_direct_writes_is_never_idle(big, monkeypatch):
    monkeypatch.setattr(writers, "IDLE_NS", 0)
    with open(os.open(big, os.O_WRONLY | os.O_DIRECT), "wb"):
        assert is_unstable(big)


def test_an_open_file_on_tmpfs_is_never_idle(tmp_path, monkeypatch):
    """There, a page that was first read through a mapping can be written without a new ctime."""
    monkeypatch.setattr(writers, "IDLE_NS", 0)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", tmp_path], check=True)
    try:
        with (tmp_path / "file").open("wb"):
            assert is_unstable(tmp_path / "file")
    finally:
        subprocess.run(["umount", tmp_path], check=True)


def test_a_listing_waits_for_a_long_write_call(big, monkeypatch):
    """The call has set the ctime, and then waits for its own buffer: see userfaultfd(2)."""
    monkeypatch.setattr(writers, "IDLE_NS", 0)
    number = {"x86_64": 323, "aarch64": 282}.get(platform.machine(), -1)
    faults = ctypes.CDLL(None).syscall(number, os.O_CLOEXEC | os.O_NONBLOCK)
    if faults < 0:
        pytest.skip("userfaultfd is not available")
    buffer = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
    address = ctypes.addressof(ctypes.c_char.from_buffer(buffer))

    def read_after_listing():
        return is_unstable(big) or big.read_bytes()[:8]

    with big.open("r+b") as file, ThreadPoolExecutor() as pool:
        with open(faults, "rb", buffering=0):
            fcntl.ioctl(faults, 0xC018AA3F, struct.pack("3Q", 0xAA, 0, 0))  # UFFDIO_API
            missing_pages = struct.pack("4Q", address, len(buffer), 1, 0)
            fcntl.ioctl(faults, 0xC020AA00, missing_pages)  # UFFDIO_REGISTER
            pool.submit(os.pwrite, file.fileno(), buffer, 0)
            select.select([faults], [], [], 60)
            reading = pool.submit(read_after_listing)
            wait([reading], 1)
        assert reading.result() in (True, bytes(8))


def test_the_pause_computes_only_the_digests_of_changed_blocks(replica, big, tmp_path):
    (log := tmp_path / "digests").touch()
    replica.command = sending_after(COUNTS_DIGESTS.format(log=str(log)))
    with big.open("ab"):
        for offset in (MIB, 2 * MIB):  # The first copy too.
            readings(replica, lambda at=offset: (put(big, at, b"new"), log.write_text("")))
            assert log.read_text() == "."


@pytest.mark.parametrize(
    "change",
    [
        lambda big: put(big, MIB, bytes(MIB)),
        lambda big: os.truncate(big, 3 * MIB + 5),
        lambda big: (os.truncate(big, MIB), os.truncate(big, SIZE)),
        lambda big: put(big, SIZE + MIB, b"more"),
        lambda big: put(big, 0, big.read_bytes()[1 << 16 : MIB]),
    ],
    ids=["zeros", "shorter", "hole", "longer", "shifted"],
)
def test_known_digests_hide_no_change(replica, big, change):
    put(big, SIZE - 4096, bytes(4096))
    replica.command = worker_command
    with big.open("ab"):
        readings(replica, lambda: change(big))


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_file_that_each_of_several_last_passes_patches_ends_as_in_the_pause(tmp_path, kind):
    """Each change undoes the one before, which outdated checksums would hide. XFS has reflinks."""
    with disk(tmp_path / "disk.img", kind, "320M") as place:
        replica = Replica(place / "source", tmp_path / "class")
        replica.source.mkdir()
        (big := replica.source / "big").write_bytes(content := Random(0).randbytes(SIZE))
        changes = [
            lambda: put(big, 3 * MIB, b"changed"),
            lambda: big.write_bytes(content),
            lambda: os.truncate(big, 2 * MIB + 5),
            lambda: put(big, 5 * MIB, b"beyond a hole"),
        ]
        with big.open("ab"):
            replica.renew()
            for count in range(1, len(changes) + 1):
                replica.unpaused = changes[:count]
                readings(replica, lambda: big.write_bytes(content))
                assert replica.walks() == 1


def test_a_slow_pass_ahead_is_repeated_only_if_it_found_much(replica, big):
    slow = "from edgek.storage.worker.transfer import receiver; receiver.SHORT_PASS_S = 0"
    replica.command = worker_command
    with big.open("ab"):
        assert readings(replica, first=slow) == (2, 1)
        put(big, MIB, b"little")
        assert readings(replica, first=slow) == (1, 1)


@pytest.mark.parametrize(("is_local", "passes_ahead"), [(True, 1), (False, 2)])
def test_a_local_pass_ahead_is_not_repeated_for_a_small_part_of_an_open_file(
    replica, big, is_local, passes_ahead
):
    slow = "from edgek.storage.worker.transfer import receiver as r; r.SHORT_PASS_S = 0"
    slow += "; r.LITTLE_BYTES = 1 << 16"
    replica.command, replica.is_local = worker_command, is_local
    with big.open("ab"):
        assert readings(replica, first=slow) == (2, 1)
        put(big, MIB, Random(1).randbytes(MIB))
        assert readings(replica, first=slow) == (passes_ahead, 1)


def test_a_pass_says_why_it_could_not_watch(replica):
    assert not replica.renew()["unwatched"]
    replica.command = sending_after("from edgek.storage.worker import watch; watch._LOCAL = ()")
    assert "file system (ext4)" in replica.renew()["unwatched"]
    assert "unwatched" not in (replica.place / "record.json").read_text()

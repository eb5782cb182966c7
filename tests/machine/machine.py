"""One Debian in qemu: boot, command over ssh, reboot, power cut. Software emulation (tcg), no KVM.

The guest's user network is restricted: it reaches nothing outside, and only its ssh port is
forwarded, to this machine's loopback.
"""

from __future__ import annotations

import socket
import subprocess
import tarfile
import time
from pathlib import Path

from tests.support.isolation import free_port

BOOT_TIMEOUT_S = 500.0
_SSH_OPTIONS = (
    "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "LogLevel=ERROR",
    "-o", "ConnectTimeout=30", "-o", "BatchMode=yes", "-o", "ServerAliveInterval=15",
)  # fmt: skip


class Machine:
    """Use as a context manager. The base image is never written: each machine has an overlay."""

    # A processor without AVX is cheaper to emulate. On a busy machine, the guest would take its
    # TSC for unstable and change to a clock that is slow to read.
    QEMU: tuple[str, ...] = ("qemu-system-x86_64", "-cpu", "Nehalem")
    KERNEL_OPTIONS = "console=ttyS0 mitigations=off tsc=reliable"
    _inside: tuple[str, ...] = ()  # the start of the command lines of qemu and ssh

    def __init__(self, disk: Path, kernel: Path, initrd: Path, key: Path, work: Path) -> None:
        self._kernel, self._initrd, self._key = kernel, initrd, key
        self._overlay = work / "disk.qcow2"
        self.console = work / "console.log"
        self._monitor = work / "monitor"
        self.extra_args: list[str] = []  # for qemu, from the next boot on
        self._port = free_port()
        self._process: subprocess.Popen[bytes] | None = None
        subprocess.run(
            ["qemu-img", "create", "-q", "-f", "qcow2", "-b", str(disk), "-F", "raw",
             str(self._overlay), "6G"],
            check=True,
        )  # fmt: skip

    def __enter__(self) -> Machine:
        try:
            self.boot()
        except BaseException:
            self.power_cut()
            raise
        return self

    def __exit__(self, *exc: object) -> None:
        self.power_cut()

    def boot(self) -> float:
        """Seconds from power-on to an answering ssh."""
        began = time.monotonic()
        with self.console.open("ab") as console:
            self._process = subprocess.Popen(
                [*self._inside, *self.QEMU, "-accel", "tcg,thread=multi", "-smp", "2",
                 "-m", "1536", "-nographic", "-nodefaults",
                 "-serial", "stdio", "-display", "none",
                 "-kernel", str(self._kernel), "-initrd", str(self._initrd),
                 "-append", f"root=/dev/vda rw {self.KERNEL_OPTIONS} quiet systemd.show_status=0",
                 "-drive", f"file={self._overlay},if=virtio,cache=writeback",
                 "-netdev", f"user,id=n,restrict=on,hostfwd=tcp:127.0.0.1:{self._port}-:22",
                 "-device", "virtio-net-pci,netdev=n,romfile=", "-device", "virtio-rng-pci",
                 "-device", "qemu-xhci,id=usb",
                 "-monitor", f"unix:{self._monitor},server,nowait", *self.extra_args],
                stdin=subprocess.DEVNULL, stdout=console, stderr=console,
            )  # fmt: skip
        self.wait_ssh()
        return time.monotonic() - began

    def wait_ssh(self, timeout_s: float = BOOT_TIMEOUT_S) -> None:
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            assert self._process is not None
            if self._process.poll() is not None:
                raise AssertionError(f"qemu ended: {self.console.read_text()[-2000:]}")
            if self.run("true", timeout_s=60, check=False).returncode == 0:
                return
            time.sleep(1)
        raise AssertionError(f"no ssh after {timeout_s} s: {self.console.read_text()[-3000:]}")

    def run(
        self,
        command: str,
        *,
        timeout_s: float = 120,
        check: bool = True,
        stdin: bytes | None = None,
    ) -> subprocess.CompletedProcess[bytes]:
        argv = self._ssh(command)
        try:
            done = subprocess.run(argv, capture_output=True, input=stdin, timeout=timeout_s)
        except subprocess.TimeoutExpired:
            if check:
                raise
            return subprocess.CompletedProcess(argv, 255, b"", b"timed out")
        if check and done.returncode != 0:
            words = (done.stdout + done.stderr).decode(errors="replace")
            raise AssertionError(f"in the machine: {command}: exit {done.returncode}\n{words}")
        return done

    def start(self, command: str, output: Path) -> subprocess.Popen[bytes]:
        """The command goes on by itself; what it prints is added to `output` as it comes."""
        with output.open("wb") as file:
            return subprocess.Popen(self._ssh(command), stdin=subprocess.DEVNULL, stdout=file)

    def out(self, command: str, *, timeout_s: float = 120) -> str:
        return self.run(command, timeout_s=timeout_s).stdout.decode()

    def monitor(self, line: str) -> str:
        """Give qemu's monitor a command such as `device_add`, and return its answer."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(120)
            monitor.connect(str(self._monitor))
            monitor.sendall(f"{line}\n".encode())
            said = b""
            while said.count(b"(qemu) ") < 2:
                more = monitor.recv(65536)
                assert more, f"qemu's monitor closed: {said!r}"
                said += more
        return said.decode().split("(qemu) ")[1].partition("\n")[2].strip()  # after the echo

    def put_tree(self, root: Path, names: list[str], into: str) -> None:
        """Copies files (relative to root) into a folder of the machine."""
        archive = self._overlay.parent / "tree.tar"
        with tarfile.open(archive, "w") as tar:
            for name in names:
                tar.add(root / name, name)
        self.run(f"mkdir -p {into} && tar -xf - -C {into}", stdin=archive.read_bytes())

    def _ssh(self, command: str) -> list[str]:
        return [*self._inside, "ssh", *_SSH_OPTIONS, "-i", str(self._key), "-p", str(self._port),
                "root@127.0.0.1", command]  # fmt: skip

    def power_cut(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def reboot(self) -> float:
        """Orderly; seconds until ssh answers from the new boot."""
        before = self.out("cat /proc/sys/kernel/random/boot_id")
        began = time.monotonic()
        self.run("systemctl reboot", check=False, timeout_s=30)
        while time.monotonic() - began < BOOT_TIMEOUT_S:
            got = self.run("cat /proc/sys/kernel/random/boot_id", timeout_s=60, check=False)
            if got.returncode == 0 and got.stdout.decode() != before:
                return time.monotonic() - began
            time.sleep(1)
        raise AssertionError(f"did not come back: {self.console.read_text()[-3000:]}")


class Arm64Machine(Machine):
    """It has the processor of a Raspberry Pi 4, which is also cheap to emulate."""

    QEMU = ("qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72")
    KERNEL_OPTIONS = "console=ttyAMA0 net.ifnames=0 mitigations=off"

    def plug_in(self, switch: str) -> None:
        """From the next boot on, eth1 leads to the bridge in a rig's switch namespace."""
        cable = "tuntap add guest mode tap\nlink set guest up master lan\n"
        subprocess.run(["ip", "-n", switch, "-batch", "-"], input=cable, text=True, check=True)
        self._inside = ("nsenter", f"--net=/run/netns/{switch}")
        self.extra_args += ["-netdev", "tap,id=lan,ifname=guest,script=no,downscript=no",
                            "-device", "virtio-net-pci,netdev=lan,romfile="]  # fmt: skip

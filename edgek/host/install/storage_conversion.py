"""The steps of `edgek image convert`, in order.

The work on the store's files is done as the edgek user, by `runtime/podman/store/conversion.py`.

It needs room for one copy of each layer, the largest image once more, and 256 MiB. After an
interruption, the pods may stay stopped until it runs again or the host reboots.
"""

from __future__ import annotations

import fcntl
import json
import pwd
import shutil
import subprocess
import tomllib
from collections.abc import Callable
from pathlib import Path

from edgek.host.install import packages, storage_driver, units
from edgek.host.install.record import InstallRecord
from edgek.host.install.system import STATE, USER, VENV, InstallError, exclusive, has_systemd, run
from edgek.host.runtime.podman.store.records import CONVERSION
from edgek.util.systemd import ENDING_PODS

_STORE = STATE / storage_driver.STORE
_FUSE = packages.Package("fuse-overlayfs", "fuse-overlayfs", ("fuse-overlayfs",))
_CONF = STATE / storage_driver.CONF
# While its database names vfs, Podman ignores this driver, but fails on any option of overlay.
_DRIVER_ONLY = '[storage]\ndriver = "overlay"\n'
_START_TIMEOUT_S = 90
_STORE_TIMEOUT_S = 900  # The store is locked while vfs copies an image for a new container.


def convert(report: Callable[[str], None]) -> bool:
    """Convert the store from vfs to overlay. Return False if there was nothing to do."""
    with exclusive():
        if not storage_driver.needs_conversion(STATE):
            return False
        if not has_systemd():
            raise InstallError("Only a host with systemd can be converted. Nothing was changed.")
        _start_edgek()  # An interrupted run may have left edgek stopped.
        report("Waiting for Podman")
        if _driver() == "vfs":
            _replace_layers(report)
        if _driver() != "overlay" or not (_STORE / CONVERSION).exists():
            raise InstallError(
                f"Podman does not use the converted store. The old one is in {_STORE}."
            )
        if _settings() == _DRIVER_ONLY:  # A run was interrupted just after the switch.
            storage_driver.write(STATE, storage_driver.overlay_settings(STATE) or _DRIVER_ONLY)
        report("Deleting the old layers")
        _step("finish")
        return True


def _replace_layers(report: Callable[[str], None]) -> None:
    settings = storage_driver.overlay_settings(STATE)
    if not settings:
        raise InstallError(
            f"The kernel cannot mount an overlay in {STATE}. Nothing was changed. If that disk has "
            f"room and this host has /dev/fuse, first run:\n  {packages.install_command([_FUSE])}"
        )
    if _settings() not in ("", _DRIVER_ONLY, settings):
        raise InstallError(f"{_CONF} has settings of your own. Move it away, and try again.")
    options = tomllib.loads(settings)["storage"].get("options", {})
    program = options.get("overlay", {}).get("mount_program", "")
    _step("begin")
    report("Copying the images. The pods keep running")
    try:
        _step("copy", program)
    except InstallError:
        _step("discard")
        raise
    try:
        report("Stopping the pods")
        _stop_agent_and_pods()
        _step("copy", program)  # Images may have come meanwhile.
        units.stop_user_manager()
        storage_driver.write(STATE, _DRIVER_ONLY)
        _step("switch")
        storage_driver.write(STATE, settings)
    finally:
        report("Starting the pods")
        _start_edgek()


def _settings() -> str:
    return _as_user("cat", _CONF) if _CONF.exists() else ""


def _stop_agent_and_pods() -> None:
    ENDING_PODS.touch(mode=0o640)  # Whoever can read it can lock it.
    shutil.chown(ENDING_PODS, group=USER)
    with ENDING_PODS.open("w") as request:
        fcntl.flock(request, fcntl.LOCK_EX)
        run("systemctl", "stop", "edgek.service")
    ENDING_PODS.unlink()


def _driver() -> str:
    """Ask Podman's service, which also makes it the one that creates Podman's namespaces."""
    _ask_podman("version", _START_TIMEOUT_S)
    store = json.loads(_ask_podman("info", _STORE_TIMEOUT_S))["store"]
    if Path(store["graphRoot"]).resolve() != _STORE.resolve():
        raise InstallError(f"Podman's store is {store['graphRoot']}. Only {_STORE} is converted.")
    return str(store["graphDriverName"])


def _ask_podman(question: str, timeout_s: int) -> str:
    """If the service fails at its start, systemd starts it over and over while the caller waits.
    If it fails quickly enough, systemd gives up and closes the socket."""
    try:
        return _as_user("podman", "--remote", question, "--format=json", timeout_s=timeout_s)
    except subprocess.TimeoutExpired, InstallError:
        raise InstallError(
            "Podman did not answer. No image was lost, but the pods may be stopped. To see the "
            "cause, run: sudo journalctl -t podman -n 20"
        ) from None


def _step(name: str, *more: str) -> None:
    program = (VENV / "bin/python", "-I", "-m", "edgek.host.runtime.podman.store.conversion")
    _as_user(*program, name, _STORE, *more)


def _as_user(*argv: str | Path, timeout_s: int | None = None) -> str:
    env = {
        "HOME": str(STATE),
        "PATH": packages.PROGRAM_DIRECTORIES,
        "XDG_RUNTIME_DIR": f"/run/user/{pwd.getpwnam(USER).pw_uid}",
    }
    done = storage_driver.run_as_user(
        *argv, check=False, env=env, stdin=subprocess.DEVNULL, timeout=timeout_s
    )
    if done.returncode != 0:
        raise InstallError(f"{done.stderr.strip()}\nNo image was lost. You can run this again.")
    return done.stdout


def _start_edgek() -> None:
    record = InstallRecord()
    units.enable(record)
    units.start(record)

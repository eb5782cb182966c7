"""The person who runs a command, also under sudo."""

from __future__ import annotations

import os
import pwd
from typing import Any

from edgek.client.failure import Failure


def login() -> pwd.struct_passwd:
    """Raises Failure."""
    uid = os.geteuid() or int(os.environ.get("SUDO_UID", 0))
    try:
        return pwd.getpwuid(uid)
    except KeyError:
        raise Failure(f"the user id {uid} has no login", "run this as an ordinary user") from None


def home() -> str:
    user = login()
    return os.path.expanduser("~") if user.pw_uid == os.geteuid() else user.pw_dir


def process_options() -> dict[str, Any]:
    """Return the arguments with which `subprocess` runs a program as the person."""
    user = login()
    if user.pw_uid == os.geteuid():
        return {}
    env = os.environ | {"HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}
    groups = os.getgrouplist(user.pw_name, user.pw_gid)
    return {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": groups, "env": env}

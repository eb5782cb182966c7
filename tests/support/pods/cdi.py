"""A CDI spec in the form that NVIDIA's toolkit writes, with stand-ins for the driver's files."""

from __future__ import annotations

GPU = "nvidia.com/gpu"
# Prints the GPUs that open, the spec's variable, and the library through the hook's link.
LOOK = (
    "for n in 0 1; do busybox head -c 1 {dev}/nvidia$n >/dev/null 2>&1 && s=${{s}}gpu$n,; done; "
    "echo $s$NVIDIA_VISIBLE_DEVICES,$(cat /tmp/libcuda.so 2>/dev/null)"
)
_HOOK = """#!/bin/sh
bundle=$(sed -n 's/.*"bundle": *"\\([^"]*\\)".*/\\1/p')
root=$(sed -n 's/.*"root": *{"path": *"\\([^"]*\\)".*/\\1/p' "$bundle/config.json")
ln -s /lib/libcuda.so.1 "$root/tmp/libcuda.so"
"""


def install_driver(dev, lib) -> str:
    """Return a script that makes two GPUs, a library and a hook."""
    return (
        f"mkdir -p -m 755 {dev} {lib}\n"
        f"for name in nvidia0 nvidia1 nvidiactl; do mknod -m 666 {dev}/$name c 1 5; done\n"
        f"echo driver > {lib}/libcuda.so.1\n"
        f"cat > {lib}/hook <<'END'\n{_HOOK}END\n"
        f"chmod 755 {lib}/*\n"
    )


def spec(dev, lib, version="0.5.0") -> dict:
    def nodes(*names):
        return {"deviceNodes": [{"path": f"{dev}/{name}"} for name in names]}

    names = {"0": "0", "1": "1", "GPU-aa": "0", "GPU-bb": "1", "all": "01"}
    library = {"hostPath": f"{lib}/libcuda.so.1", "containerPath": "/lib/libcuda.so.1"}
    hook = {"hookName": "createContainer", "path": f"{lib}/hook", "env": ["PATH=/usr/bin:/bin"]}
    return {
        "cdiVersion": version,
        "kind": GPU,
        "devices": [
            {"name": name, "containerEdits": nodes(*(f"nvidia{n}" for n in indexes))}
            for name, indexes in names.items()
        ],
        "containerEdits": {
            **nodes("nvidiactl"),
            "env": ["NVIDIA_VISIBLE_DEVICES=void"],
            "hooks": [hook | {"args": ["hook"]}],
            "mounts": [library | {"options": ["ro", "nosuid", "nodev", "rbind", "rprivate"]}],
        },
    }

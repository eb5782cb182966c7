"""The commands that `edgek install` suggests at its end."""

from __future__ import annotations

from edgek.host.install.system import MANIFESTS, USER

FIRST_STEPS = (
    "  sudo edgek adopt               takes over the projects that Docker runs",
    "  sudo edgek compose up -d       starts the project of the current folder",
    f"  sudo cp app.yaml {MANIFESTS}/   runs a Kubernetes manifest",
    "  sudo edgek status              shows what is wrong, and what to do",
    "  sudo edgek doctor              checks this host",
    f"  sudo usermod -aG {USER} $USER   lets you use edgek without sudo from your next login",
)

"""Every command either runs beside a second project, or is listed here with the reason why not.

A new command fails this test until it is in one of the three tables.
"""

import re
from pathlib import Path

import click
import pytest

from edgek.cli.root import edgek
from tests.simulation.commands.data_commands import SIMULATED
from tests.support.paths import ROOT

# These touch data too, but need what the simulator lacks. The named file runs them.
OUTSIDE_THE_SIMULATOR = {
    "adopt": ("Docker and root", "tests/installed/test_adopt.py"),
    "uninstall": ("systemd and root", "tests/installed/test_project_remove.py"),
    "cp": ("a container's files", "tests/e2e/volumes/test_container_files.py"),
    "compose cp": ("a container's files", "tests/e2e/compose/test_compose_programs.py"),
    "image convert": ("Podman's store", "tests/installed/test_image_store.py"),
    "image rm": ("Podman's store", "tests/integration/images/test_verbs.py"),
    "join --discard": ("TLS, and a restart on a new store", "tests/e2e/backups/test_backup.py"),
    "restore --kit": ("root, and a restart with another CA", "tests/e2e/backups/test_kit.py"),
}

LEAVE_DATA_ALONE = {
    "They only read, or write a file that the person names.": """
        api-resources, auth can-i, auth whoami, backup, completion, compose config, compose images,
        compose logs, compose ls, compose port, compose ps, compose stats, compose top,
        compose version, compose wait, convert, data, describe, diff, discover, doctor, events,
        explain, export, get, help, host list, image ls, init, issuer root, keys list,
        logs, loops, members, notify, plan, project history, project list, ps, render,
        rollout history, rollout status, schema, status, token list, top, user list, validate,
        version, volume cat, volume du, volume export, volume ls, volume snapshots, volume status,
        volume trash, voters, voters list, wait, why""",
    "They only add copies or images.": """
        compose build, compose pull, image import, image push, project snapshot, protect,
        volume snapshot""",
    "They create or change objects. The agents' simulations cover what follows from that.": """
        annotate, autoscale, conflicts, create, create cj, create cm, create configmap,
        create cronjob, create deploy, create deployment, create gatewayclass, create ingressclass,
        create ipaddresspool, create namespace, create ns,
        create secret docker-registry, create secret generic, create secret login,
        create secret tls, create storageclass, dismiss, edit, expose, issuer create, label, patch,
        replace, rollout accept, rollout extend, rollout pause, rollout resume, rollout retry,
        set env, set image, set resources, sync, update""",
    "They start, stop or place containers, whose volumes stay.": """
        compose create, compose kill, compose restart, compose start, compose stop, cordon,
        node reboot, rebalance, restart, rollout restart, scale, start, stop, taint, uncordon,
        volume resume""",
    "They connect a person to a program or to the API.": """
        attach, compose exec, compose run, dashboard, debug, exec, port-forward, proxy, run""",
    "They set up a host, its grants or its credentials.": """
        agent, host device, host docker, host folder, host forget-disk, host host-mounts,
        host host-network, host host-pid, host lan, host logs, host privileged, host revoke,
        host share, host ufw, install, keys rotate, node upgrade, token create, token revoke,
        user create, user revoke, voters set""",
    "It is root's half of `project move`, and `shell.py` runs its steps.": "host home",
}


def commands(command=edgek, *words):
    is_group = isinstance(command, click.Group)
    if words and (not is_group or command.invoke_without_command):
        yield " ".join(words)
    context = click.Context(command)
    for name in command.list_commands(context) if is_group else ():
        yield from commands(command.get_command(context, name), *words, name)


def test_every_command_is_simulated_or_listed_with_a_reason():
    harmless = [name.strip() for names in LEAVE_DATA_ALONE.values() for name in names.split(",")]
    with_data = {name.partition(" --")[0] for name in (*SIMULATED, *OUTSIDE_THE_SIMULATOR)}

    assert sorted(commands()) == sorted([*harmless, *with_data])


@pytest.mark.parametrize(("command", "file"), SIMULATED.items())
def test_the_named_file_runs_the_command(command, file):
    code = Path(__file__).with_name(file).read_text().partition("\n")[2]  # without its docstring

    assert re.search(rf"edgek {command} |\.{command.replace(' ', '} ')}\b", code)


def test_the_named_files_outside_the_simulator_exist():
    assert not [file for _, file in OUTSIDE_THE_SIMULATOR.values() if not (ROOT / file).is_file()]

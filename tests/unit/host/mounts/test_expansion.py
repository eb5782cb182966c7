"""Kubernetes' `$(NAME)`: the cases of its own test table, and what they leave open."""

from itertools import pairwise

import pytest

from edgek.api.container import Container, EnvVar, EnvVarSource
from edgek.api.pod import Pod
from edgek.errors import ConfigError
from edgek.host.mounts.variables.env import resolve_env
from edgek.host.mounts.variables.expansion import expand, written

ENV = {"VAR_A": "A", "VAR_B": "B", "VAR_C": "C", "VAR_REF": "$(VAR_A)", "VAR_EMPTY": ""}


@pytest.mark.parametrize(
    ("text", "expanded"),
    [
        ("$(VAR_A)", "A"),
        ("___$(VAR_B)___", "___B___"),
        ("$(VAR_A)_$(VAR_B)$(VAR_C)", "A_BC"),
        ("$$(VAR_B)_$(VAR_A)", "$(VAR_B)_A"),
        ("$$(VAR_A)_$$(VAR_B)", "$(VAR_A)_$(VAR_B)"),
        ("f000-$$VAR_A", "f000-$VAR_A"),
        ("foo\\$(VAR_C)bar", "foo\\Cbar"),
        ("foo$$$$(VAR_C)bar", "foo$$(VAR_C)bar"),
        ("foo$$$(VAR_C)bar", "foo$Cbar"),
        ("$(VAR_REF)", "$(VAR_A)"),  # once only
        ("$(VAR_EMPTY)", ""),
        ("$(VAR_DNE)", "$(VAR_DNE)"),
        ("$(VAR_B)_________$(VAR_DNE)", "B_________$(VAR_DNE)"),
        ("$$$$$$$(BIG_MONEY)", "$$$$(BIG_MONEY)"),
        ("$(VAR_A)$(", "A$("),
        ("$VAR_A)", "$VAR_A)"),
        ("${VAR_A}", "${VAR_A}"),
        ("$(VAR_A", "$(VAR_A"),
        ("$($(VAR_A))", "$($(VAR_A))"),  # the name is "$(VAR_A"
        ("$()", "$()"),
        ("$", "$"),
        ("5$ $$ $", "5$ $ $"),
        ("", ""),
    ],
)
def test_expand(text, expanded):
    assert expand(text, ENV) == expanded


def test_a_probes_command_knows_what_is_written():
    env = (EnvVar(name="A", value="1"), EnvVar(name="B", value_from=EnvVarSource()))
    assert written(env) == {"A": "1", "B": ""}


def test_variables_that_double_end_in_an_error_and_not_in_all_memory():
    names = [f"V{n}" for n in range(40)]
    env = [EnvVar(name="V0", value="x" * 100)]
    env += [EnvVar(name=b, value=f"$({a})$({a})") for a, b in pairwise(names)]
    container = Container(name="c", env=tuple(env))
    with pytest.raises(ConfigError, match="the environment takes more than"):
        resolve_env(
            Pod(), container, lambda *_: None, lambda *_: None,
            pod_ips=(), host_ip="", node_name="", allocatable={},
        )  # fmt: skip

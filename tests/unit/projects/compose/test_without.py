"""A project can leave a service out, and the refusal of Docker's socket says how."""

import pytest

from edgek.errors import Invalid
from tests.unit.projects.compose.loaded import PROJECT, read


@pytest.mark.parametrize("by_override", [False, True])
def test_the_others_do_not_wait_for_a_service_that_is_left_out(tmp_path, by_override):
    if by_override:
        (tmp_path / "compose.override.yaml").write_text("services: {tool: {profiles: [disabled]}}")
    docs = read(tmp_path, without=() if by_override else ["tool"])
    assert not [name for name in docs if name.endswith(("/tool", "/own"))]
    marks = docs["Deployment/web"]["spec"]["template"]["metadata"]["annotations"]
    assert marks["edgek.dev/depends-on"] == "web:db=started"


@pytest.mark.parametrize(
    ("image", "instead"),
    [
        ("containrrr/watchtower:1.7", "update: apply"),
        ("crazymax/diun", "update: tell"),
        ("portainer/portainer-ce", "edgek dashboard"),
        ("traefik:v3", "reads Traefik's labels"),
        ("amir20/dozzle", "edgek logs"),
        ("louislam/uptime-kuma:1", "Notifier"),
        ("example.org/own:traefik", "if the socket is optional"),
    ],
)
def test_the_refusal_names_the_replacement_and_the_flag(tmp_path, image, instead):
    with pytest.raises(Invalid) as refused:
        read(tmp_path, PROJECT % image)
    (error,) = refused.value.errors
    assert instead in error.hint
    assert "`--without tool`" in error.hint


def test_a_service_never_runs_outside_the_network_that_it_shares(tmp_path):
    text = "services: {vpn: {image: a}, torrent: {image: b, network_mode: 'service:vpn'}}"
    with pytest.raises(Invalid) as refused:
        read(tmp_path, text, without=["vpn"])
    assert "which is left out" in refused.value.errors[0].message


def test_a_misspelt_name_is_a_warning(tmp_path):
    warnings = []
    assert "Deployment/web" in read(
        tmp_path, "services: {web: {image: a}}", warnings, without=["webb"]
    )
    assert "no service 'webb'" in warnings[0].message
    assert "web" in warnings[0].hint

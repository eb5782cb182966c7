"""Which ports a new version must keep open."""

import pytest

from edgek.projects.updates.port_check import STEADY_S, Continuity, required_ports


@pytest.mark.parametrize(
    ("new", "named", "of_image", "expected"),
    [
        ({22}, {22, 3000}, set(), {22, 3000}),
        ({22}, set(), {22, 3000}, {22, 3000}),
        ({3000}, {3000, 443}, {9000}, {3000}),  # The old version never used 443 or 9000.
        ({8080}, {8080}, {3000}, set()),  # It has moved, but its EXPOSE has not.
        ({8080}, {3000}, {8080}, {3000}),  # The file does not name the new port.
        (set(), set(), set(), set()),
    ],
)
def test_the_ports_that_are_required(new, named, of_image, expected):
    assert required_ports({22, 3000}, new, named, of_image) == expected


def test_without_a_required_port_any_will_do():
    watch = Continuity()
    assert "any port" in watch.fault({}, set(), 0)
    assert watch.fault({80: {1}, 40000: {2}}, set(), 1) == ""
    assert watch.fault({80: {1, 3}}, set(), 2) == ""


@pytest.mark.parametrize("ports", [{80}, set()])
def test_a_restart_between_two_looks_is_noticed(ports):
    watch = Continuity()
    assert watch.fault({80: {1}}, ports, 0) == ""
    assert "opened it again" in watch.fault({80: {2}}, ports, 1)
    assert watch.fault({80: {2}}, ports, 2) == ""
    assert "keeps closing" in watch.fault({80: {3}}, ports, 3)
    assert "keeps closing" in watch.fault({80: {3}}, ports, 4)
    assert watch.fault({80: {3}}, ports, 4 + STEADY_S) == ""

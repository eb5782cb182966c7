"""What the judge of the month on the real site counts as a next step."""

import pytest

from tests.site import wording

BLOCK = "To remove it, run there:\n  sudo edgek host revoke folder /a\n  sudo rm -r /a/data\n"
GRANT = "It needs these grants:\n  sudo edgek host folder /a --keep-owners\n"


@pytest.mark.parametrize(
    ("text", "is_faulty"),
    [
        (BLOCK, False),
        (f"{BLOCK}Next: wait.", True),
        (f"{BLOCK}To change it, run `edgek compose up`.", True),
        (f"{GRANT}{BLOCK}", True),
        (f"{GRANT}Granted: folder /a keeps=owners\n{BLOCK}", False),
        ("It failed.\n  edgek keeps trying.\n  Next: run `edgek compose up`.", False),
    ],
)
def test_a_block_of_commands_is_one_step(text, is_faulty):
    assert any(wording.faults(text, (), is_list=False)) == is_faulty


def test_the_agents_figures_may_advise_nothing():
    page = "Node:        one\nPressure:    one: low on disk space"
    assert not any(wording.faults(page, (), is_list=True))
    assert any(wording.faults(f"{page} (`edgek volume rm` helps)", (), is_list=True))


def test_every_command_of_a_block_is_advised():
    (step,) = wording.next_steps(BLOCK)
    assert wording.commands(step) == ["sudo edgek host revoke folder /a", "sudo rm -r /a/data"]

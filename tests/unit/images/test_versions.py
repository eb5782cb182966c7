"""Which tags count as newer versions, and which links are shown."""

import pytest

from edgek.images.tags import versions


@pytest.mark.parametrize(
    ("tag", "others", "newer"),
    [
        ("1.25.4", "3.0.1 1.25.10 1.25.9 1.26.0 1.27.1 2.0.0 1.9.9", "1.25.10 1.27.1 3.0.1"),
        ("1.25.4", "1.25.4 1.25.04 1.26 2 v1.26.0 1.26.0.1 1.26.0-alpine latest", ""),
        ("1.25.4", "1.26.0-rc1 1.26.0rc1 2021.12.16 1.26.20250101", ""),
        ("v2.11", "v2.12 3.0 v3.1", "v2.12 v3.1"),
        ("16-alpine", "18 17-alpine 18-alpine3.21 18beta1-alpine", "17-alpine"),
        ("3", "4 20250108 2025 8412953", "4"),
        ("2024.12.1", "2024.12.5 2025.1.0 2025.2.0b1", "2024.12.5 2025.1.0"),
        ("2024-01-01", "2025-01-01", ""),
        ("1.0-RC1", "1.1-RC1", ""),
        ("1.0-devel", "1.1-devel", "1.1-devel"),
        ("latest", "2", ""),
    ],
)
def test_only_versions_of_the_same_shape_are_compared(tag, others, newer):
    assert [level[0] for level in versions.higher(tag, others.split())] == newer.split()


@pytest.mark.parametrize(
    ("label", "link"),
    [
        ("https://git.test/team/web", "https://git.test/team/web"),
        ("https://git.test/team/db.git#0a1b:17/alpine", "https://git.test/team/db"),
        ("https://ann:token@git.test/web", ""),
        ("javascript:alert(1)", ""),
        ("https://git.test/\x1b[2J", ""),
        ("https://git.test/web\n", ""),
        ("https://git.test/`edgek`", ""),
        ("https://git.test/" + "a" * 500, ""),
        (7, ""),
    ],
)
def test_only_a_plain_web_address_is_a_link(label, link):
    assert versions.source({"org.opencontainers.image.source": label}) == link

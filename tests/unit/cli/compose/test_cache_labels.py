"""A Dockerfile gets a label wherever Podman's cache would miss a changed argument."""

import pytest

from edgek.cli.compose.images.cache_labels import LABEL, add


@pytest.mark.parametrize(
    ("head", "use"),
    [
        ("FROM a\nARG V\n", "ENV A=$V"),
        ("ARG V=0\nFROM a\narg V\n# note \\\n", "  env A=1 \\\n# note\n\n B=${V}\n"),
        ("FROM a\nARG V\nARG W=v$V\nRUN <<END\nENV A=$V\nEND\n", "WORKDIR /$W\n"),
    ],
)
def test_the_label_stands_before_the_use_and_follows_the_value(head, use):
    first = add(head + use, {"V": "1"})
    assert first.startswith(f"{head}LABEL {LABEL}=")
    assert first.endswith(f"\n{use}")
    assert first == add(head + use, {"V": "1", "OTHER": "1"})
    assert first != add(head + use, {"V": "2"})


def test_other_dockerfiles_stay_as_they_are():
    text = "ARG V\nFROM a:$V\nARG V\nENV PATH=/a:$PATH\nRUN true && \\\n env A=$V make\n"
    assert add(text, {"V": "1"}) == text

"""The rules of `.dockerignore`."""

import random

import pytest

from edgek.procedures.inputs import ignore


@pytest.mark.parametrize(
    ("text", "ignored", "kept"),
    [
        ("*.log", "a.log a.log/b", "d/a.log a.LOG"),
        ("**/*.log", "a.log d/e/a.log", "a.logs"),
        ("**.log", "a.log d/a.log", "log"),
        ("/data/\n./tmp/../out", "data data/a out", "d/data database tmp"),
        ("*/temp*", "d/temp d/temporary/a", "temp d/e/temp"),
        ("temp?", "tempa", "temp tempab"),
        ("a/**", "a/b a/b/c", "a"),
        ("a/**/z", "a/z a/b/c/z", "az"),
        ("*.md\n!README*.md\nREADME-secret.md", "a.md README-secret.md", "README.md"),
        ("*\n! src", "a d/a", "src src/a"),
        ("# a\n\n  b  \n #c", "b #c", "a"),
        ("[a-c]x\n[^a]y\n[!a]z", "bx by !z az", "dx ay bz"),
        ("\\*\na+(b).$", "* a+(b).$", "a aab"),
        (".\n/", "", "a"),
    ],
)
def test_patterns_mean_what_they_mean_to_docker(text, ignored, kept):
    patterns = ignore.parse(text)
    paths = [*ignored.split(), *kept.split()]
    assert [path for path in paths if ignore.is_ignored(patterns, path)] == ignored.split()


@pytest.mark.parametrize("bad", ["!", "a[", "[]", "a\\", "[z-a]"])
def test_a_bad_pattern_is_refused_with_its_line(bad):
    with pytest.raises(ignore.BadPattern) as raised:
        ignore.parse(f"# first\n{bad}")
    assert raised.value.line == 2


def test_a_folder_is_passed_over_only_if_nothing_in_it_is_kept():
    rng, passed_over = random.Random(1), 0
    tokens = ["a", "b", "a", "/", "/", "*", "**", "?", "[ab]", "[^a]", "[", "]", "\\", "-", "!"]
    for _ in range(3000):
        lines = (rng.choice(["", "!"]) + "".join(rng.choices(tokens, k=3)) for _ in range(3))
        try:
            patterns = ignore.parse("a\n" + "\n".join(lines))
        except ignore.BadPattern:
            continue
        for folder in ("a", "a/b"):
            if ignore.is_ignored(patterns, folder) and not ignore.may_keep_inside(patterns, folder):
                passed_over += 1
                for name in ("a", "b", "ab", "a/b"):
                    assert ignore.is_ignored(patterns, f"{folder}/{name}"), patterns
    assert passed_over > 100

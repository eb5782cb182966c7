"""Which regular expressions a route may use."""

import pytest

from edgek.network.routes.patterns import refusal


@pytest.mark.parametrize(
    "pattern", ["/a(/|$)(.*)", "(?i)/(?:a|b)/?", r"/[^/]+/\d{1,3}\.js$", "^/a(/.*?)?", r"/[\w.-]+"]
)
def test_usual_patterns_are_accepted(pattern):
    assert refusal(pattern) == ""


@pytest.mark.parametrize(
    ("pattern", "why"),
    [
        ("/(a+)+$", "exponential"),
        ("/(a|a){1,99}", "exponential"),
        (r"/(a)\1", "character 5"),
        ("/(?!a)", "character 2"),
        ("(*ACCEPT)", "character 1"),
        ("/a{1000}", "character 3"),
        ("/a\n", "character 3"),
        ("/a)(b", "not a regular expression"),
        ("/[a&&b]", "doubled"),
        ("a" * 257, "longer"),
    ],
)
def test_other_patterns_are_refused_with_the_reason(pattern, why):
    assert why in refusal(pattern)

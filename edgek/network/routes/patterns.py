"""Decides which regular expressions a route may use. Pure.

They are the syntax that RE2, PCRE and Python read alike, without repeated groups. The
proxy also limits the steps of each match, since `.*.*.*x` is slow without being nested.

A request gets 414 if a pattern would have to read a path of over 4,096 bytes, or take over 10,000
steps. It never falls through to another route for that reason.
"""

from __future__ import annotations

import re

LENGTH_MAX = 256
_ESCAPE = r"\\[dDwWsS!-/:-@\[-`{-~]"
_TOKEN = re.compile(
    rf"\((?:\?i?:)?(?![?*])|\(\?i\)|(?P<repeat>[*+?]|\{{\d\d?(?:,\d?\d?)?\}})\??(?!\+)"
    rf"|{_ESCAPE}|\[\^?(?![:.=^])(?:{_ESCAPE}|(?![\[\]\\])[!-~])+\]|(?![(\[{{\\*+?])[!-~]"
)


def refusal(pattern: str) -> str:
    """Return why the proxy will not run the pattern, or "" if it will.

    It may have anchors, dots, character classes, escaped punctuation, the escapes for digits, words
    and spaces, greedy or lazy repeats with counts up to 99, alternatives, unnamed groups and
    `(?i)`.
    """
    if len(pattern) > LENGTH_MAX:
        return f"it is longer than {LENGTH_MAX} characters"
    at, last = 0, ""
    while at < len(pattern):
        token = _TOKEN.match(pattern, at)
        if token is None:
            return f"its syntax at character {at + 1} is not supported"
        at = token.end()
        if token["repeat"] not in (None, "?") and last == ")":
            return "it repeats a group, which can take exponential time"
        last = token[0]
    if re.search(r"\[[^]]*(--|&&|~~|\|\|)", pattern):
        return "a character class has a doubled sign, which engines read differently"
    try:
        re.compile(pattern.replace("(?i)", "(?:)"))
    except re.error as error:
        return f"it is not a regular expression: {error.msg}"
    return "it repeats a flag" if re.search(r"\(\?i\)[*+?{]", pattern) else ""

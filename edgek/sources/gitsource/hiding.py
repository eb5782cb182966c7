"""Takes the values of a GitSource's variables out of a message, which viewers can read."""

from __future__ import annotations

import re
from collections.abc import Mapping

_SHORT = 5  # Elsewhere than in a quotation, such a value may be a line number or a common word.
_QUOTATION = r"""(?<!\w)'(?:\\.|[^\\'])*'|"(?:\\.|[^\\"])*"|(?:(?<=got )|(?<=read ))[^;(]*"""


def hidden(text: str, variables: Mapping[str, bytes]) -> str:
    names: dict[str, str] = {}  # by each form in which a value may stand
    for name, data in variables.items():
        value = data.decode(errors="replace").strip()
        names |= dict.fromkeys((value, repr(value)[1:-1]) if value else (), name)
        # An error cuts a long quotation short, also in the middle of a value.
        cuts = (repr(value[:end])[1:-1] for end in range(3, min(len(value), 81)))
        names |= {cut: name for cut in cuts if f"{cut}'" in text or f"{cut}..." in text}
    quoted = [range(*found.span()) for found in re.finditer(_QUOTATION, text)]

    def replaced(found: re.Match[str]) -> str:
        hides = len(found[0]) > _SHORT or any(found.start() in span for span in quoted)
        return f"${{{names[found[0]]}}}" if hides else found[0]

    forms = "|".join(map(re.escape, sorted(names, key=len, reverse=True)))
    return re.sub(forms, replaced, text) if forms else text

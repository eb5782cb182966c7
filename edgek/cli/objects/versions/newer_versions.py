"""The end of `edgek update`'s output: the newer versions of tags such as 1.25.4."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client


def ask(client: Client, path: str, say: Callable[[str], None]) -> list[Doc]:
    """Return the agent's findings. They only inform, so their absence does not fail the command."""
    try:
        return list(client.request("POST", path).json()["newerVersions"])
    except Failure as failure:
        say(f"The search for newer versions failed: {failure.message}")
        return []


def lines(found: Sequence[Doc], items: Sequence[Doc], title: Callable[[Doc], str]) -> list[str]:
    """`items` are those of the check, whose problems are not repeated."""
    told = {image["image"] for it in items for image in it["images"] if image["problem"]}
    said = [
        f"{title(it)}: the search for versions after {_tagged(it)} is incomplete: {it['problem']}"
        for it in found
        if it["problem"] and it["image"] not in told
    ]
    if newer := [it for it in found if it["tags"]]:
        said += ["", "Newer versions have other tags:"]
        for it in newer:
            link = f" ({it['source']})" if it["source"] else ""
            said.append(f"  {title(it)}: {_tagged(it)} -> {', '.join(it['tags'])}{link}")
            if major := it["major"]:
                said.append(
                    f"    {major} is a new major version, which may need more than a new tag. "
                    f"Follow its upgrade notes{link}."
                )
        if plain := [it for it in newer if it["tags"] != [it["major"]]]:
            said.append(_next_step(plain))
    return said


def _tagged(entry: Doc) -> str:
    return str(entry["image"]).partition("@")[0]


def _next_step(newer: Sequence[Doc]) -> str:
    has_digest = any("@" in it["image"] for it in newer)
    tag = "the new tag, without the old digest," if has_digest else "the new tag"
    if all(it["service"] for it in newer):
        return f"To upgrade, put {tag} into the Compose file, and run `edgek compose up -d`."
    return f"To upgrade, put {tag} into the file that names the image, and apply that file."

"""Asks a git server for its newest commit, and writes that commit's files into a folder.

Both functions raise Unreachable, GitRefused, or Unavailable if this host is at fault.

Hooks, filters and .gitattributes have no effect, and the dumb HTTP protocol is not supported. A PGP
key does not count if it has expired or its listed block revokes it, nor does a tag's own signature.
A merge in a server's web interface is signed by the server, if at all.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Mapping, Sequence
from pathlib import Path, PurePath

import trio

from edgek.api.kinds.gitsource import GitSourceSpec
from edgek.host.install import packages
from edgek.sources.gitsource import program
from edgek.sources.gitsource.errors import GitRefused
from edgek.sources.gitsource.failures import SMALLER
from edgek.util.humanize import binary_size

LOOK_S, FETCH_S = 60.0, 600.0  # time limits. The second is also that of each local step.
ENTRIES_MAX = 20_000  # files and folders
_LINK, _SUBMODULE = b"120000", b"160000"  # modes in a tree
# This overrides the repository's .gitattributes, so each file has the bytes that were committed.
_ATTRIBUTES = "* -text -ident -filter -working-tree-encoding\n"


async def remote_commit(spec: GitSourceSpec, secret: Mapping[str, bytes]) -> str:
    """Writes nothing to the disk."""
    ref = _ref(spec)
    peeled = f"{ref}^{{}}"  # the commit of an annotated tag
    only = ["--heads"] if spec.branch else ["--tags"] if spec.tag else []
    with program.environment(spec.url, secret) as env:
        command = "git", "ls-remote", *only, *_remote(spec.url), ref, peeled
        output = await program.run("ask the server", env, LOOK_S, *command)
    # A pattern also matches the end of a longer name.
    lines = (line.partition("\t") for line in output.decode(errors="replace").split("\n"))
    ids = {name: id_ for id_, _, name in lines}
    if found := ids.get(peeled) or ids.get(ref):
        return found
    name = f"branch {spec.branch}" if spec.branch else f"tag {spec.tag}" if spec.tag else None
    hint = "push it, or correct spec.branch or spec.tag"
    raise GitRefused(f"the repository has no {name or 'default branch'}", hint=hint)


async def checkout(spec: GitSourceSpec, secret: Mapping[str, bytes], into: Path) -> str:
    """Creates `into`, and returns the commit's id. The caller removes the parent of `into`, which
    is a private folder and gets git's own files too."""
    store = trio.Path(f"{into}.git")
    with program.environment(spec.url, secret) as env:
        env |= {"GIT_DIR": str(store), "GNUPGHOME": str(store), "TMPDIR": str(store)}

        async def git(*words: str) -> bytes:
            return await program.run("fetch the commit", env, FETCH_S, "git", *words)

        for folder in (store, store / "info", trio.Path(into)):
            await folder.mkdir(0o700)
        await (store / "info/attributes").write_text(_ATTRIBUTES)
        await git("init", "--quiet", "--bare", "--template=")
        options = "--quiet", "--depth=1", "--no-tags", "--no-recurse-submodules"
        await git("fetch", *options, *_remote(spec.url), _ref(spec))
        commit = (await git("rev-parse", "--verify", "FETCH_HEAD^{commit}")).decode().strip()
        if spec.signed_by:
            await _verify(commit, spec.signed_by, env, store)
        listing = await git("ls-tree", "-r", "-t", "--long", "-z", commit)
        links = await trio.to_thread.run_sync(_check_entries, listing, PurePath(spec.path or ""))
        await git(f"--work-tree={into}", "read-tree", "--reset", "-u", commit)
    await trio.to_thread.run_sync(_check_links, into, links)
    return commit


def _remote(url: str) -> list[str]:
    """git would refuse a local repository that belongs to another user than the agent's."""
    local = "--upload-pack=git -c safe.directory='*' -c pack.threads=1 upload-pack"
    return [local, "--", url] if url.startswith("file://") else ["--", url]


def _ref(spec: GitSourceSpec) -> str:
    if spec.branch:
        return f"refs/heads/{spec.branch}"
    return f"refs/tags/{spec.tag}" if spec.tag else "HEAD"


async def _verify(commit: str, keys: Sequence[str], env: dict[str, str], store: trio.Path) -> None:
    """`store` is also the home of gpg, which therefore knows no other keys."""
    pgp = [key for key in keys if key.startswith("-----")]
    ssh = [line for key in keys if key not in pgp for line in key.splitlines() if line.strip()]
    if ssh:
        program.require(packages.SSH)
    await (store / "signers").write_text("".join(f"edgek {key}\n" for key in ssh), "utf-8")
    await (store / "gpg.conf").write_text("batch\nno-autostart\ntrust-model always\n")
    if pgp:
        program.require(packages.GPG)
        await (store / "keys").write_text("\n".join(pgp), "utf-8")
        await program.run("read spec.signedBy", env, FETCH_S, "gpg", "--import", f"{store}/keys")
    signers = f"gpg.ssh.allowedSignersFile={store}/signers"
    # G is a good signature by a known key that has neither expired nor been revoked.
    command = "git", "-c", signers, "log", "-1", "--format=%G?", commit
    state = (await program.run("check the signature", env, FETCH_S, *command)).strip()
    if state != b"G":
        cause = "is not signed" if state == b"N" else "has no valid signature by a listed key"
        raise GitRefused(f"the commit {cause}", hint="sign it with a key of spec.signedBy")


def _check_entries(listing: bytes, used: PurePath) -> list[str]:
    """Returns the links. A small download can hold a huge tree, so this precedes any writing."""
    entries, total, links = listing.split(b"\0")[:-1], 0, []
    if len(entries) > ENTRIES_MAX:
        raise GitRefused(f"the commit has more than {ENTRIES_MAX} files and folders", hint=SMALLER)
    for entry in entries:
        fields, _, raw = entry.partition(b"\t")
        (mode, _, _, size), name = fields.split(), os.fsdecode(raw)
        total += int(size) if size.isdigit() else 0
        if mode == _LINK:
            links.append(name)
        # It would be an empty folder, and its objects would count as deleted.
        if mode == _SUBMODULE and (
            used.is_relative_to(name) or PurePath(name).is_relative_to(used)
        ):
            hint = "copy its files, or give it a GitSource of its own outside spec.path"
            raise GitRefused(f"{name!r} is a submodule, which is not fetched", hint=hint)
    if total > program.BYTES_MAX:
        limit = binary_size(program.BYTES_MAX)
        raise GitRefused(f"the commit's files have more than {limit}", hint=SMALLER)
    return links


def _check_links(root: Path, links: Sequence[str]) -> None:
    root = root.resolve()
    for name in links:
        try:
            (root / name).stat()
        except OSError as error:
            if error.errno == errno.ELOOP:
                raise GitRefused(f"the link {name!r} leads in a circle", hint="remove it") from None
        if not PurePath(os.path.realpath(root / name)).is_relative_to(root):
            raise GitRefused(f"the link {name!r} leads out of the repository", hint="remove it")

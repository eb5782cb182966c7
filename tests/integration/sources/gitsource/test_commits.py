"""What the real git makes of a repository's refs, files and signatures."""

import random
import shutil
import tempfile
from pathlib import Path

import pytest

from edgek.api.kinds.gitsource import GitSourceSpec
from edgek.errors import Unavailable
from edgek.host.install import packages
from edgek.sources.gitsource import git, program
from edgek.sources.gitsource.errors import GitRefused
from tests.support.network import netns
from tests.support.services.gitserver import run, ssh_key


async def test_a_branch_a_tag_and_the_default_are_told_apart(repo, checkout):
    first = repo.commit({"a": "1"})
    repo.git("tag", "-a", "-mFirst", "same")
    second = repo.commit({"a": "2"})
    repo.git("branch", "same")
    repo.git("branch", "x/refs/heads/gone")
    repo.git("tag", "light")
    third = repo.commit({"a": "3"})
    url = f"file://{repo.path}"
    for ref, commit, text in (
        ({"tag": "same"}, first, "1"), ({"branch": "same"}, second, "2"),
        ({"tag": "light"}, second, "2"), ({}, third, "3"),
    ):  # fmt: skip
        assert await git.remote_commit(GitSourceSpec(url=url, **ref), {}) == commit
        found, tree = await checkout(**ref)
        assert (found, (tree / "a").read_text()) == (commit, text)
        assert [*tree.iterdir()] == [tree / "a"]
    with pytest.raises(GitRefused, match="has no branch gone"):
        await git.remote_commit(GitSourceSpec(url=url, branch="gone"), {})


async def test_an_empty_or_missing_repository_is_refused(repo):
    for path, words in ((repo.path, "no default branch"), (repo.path / "x", "no such repository")):
        with pytest.raises(GitRefused, match=words):
            await git.remote_commit(GitSourceSpec(url=f"file://{path}"), {})


async def test_the_repository_of_another_user_is_read(repo, checkout):
    netns.skip_unless_possible()  # It needs root.
    commit = repo.commit({"a": "1"})
    run("chown", "-R", "nobody", repo.path)
    assert (await checkout())[0] == commit


async def test_no_hook_filter_or_setting_of_the_host_has_an_effect(
    repo, checkout, tmp_path, monkeypatch
):
    repo.commit({"a": "$Id$\n", "run.sh": "true\n"})
    (repo.path / "run.sh").chmod(0o755)
    repo.commit({".gitattributes": "* filter=mark ident text eol=crlf\n"})
    mark, hooks = tmp_path / "mark", tmp_path / "hooks"
    hooks.mkdir()
    for name in ("post-checkout", "post-index-change", "reference-transaction"):
        (hooks / name).write_text(f"#!/bin/sh\ntouch {mark}\n")
        (hooks / name).chmod(0o755)
    settings = f'[core]\nhooksPath={hooks}\n[filter "mark"]\nsmudge=touch {mark}\n'
    (tmp_path / ".gitconfig").write_text(settings)
    with (repo.path / ".git/config").open("a") as file:
        file.write(f"{settings}[uploadpack]\npackObjectsHook=touch {mark}\n")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GIT_TRACE", str(mark))
    _, tree = await checkout()
    assert (tree / "a").read_bytes() == b"$Id$\n"
    assert (tree / "run.sh").stat().st_mode & 0o100
    assert not mark.exists()


@pytest.mark.parametrize(
    "url",
    [
        "ext::touch MARK", "fd::0", "--upload-pack=touch MARK", "-oProxyCommand=true:x", "MARK",
        "ssh://-oProxyCommand=true/x", "git@-oProxyCommand=true:x", "host.invalid:-x",
        "git://host.invalid/x", "https://a:s3cret@host.invalid/x", "https://host.invalid/x\ny",
    ],
)  # fmt: skip
async def test_a_dangerous_url_starts_no_program(url, checkout, monkeypatch):
    monkeypatch.delattr(program, "run")
    with pytest.raises(GitRefused, match=r"spec\.url") as caught:
        await checkout(url)
    assert "s3cret" not in str(caught.value)


async def test_a_link_inside_the_tree_is_kept(repo, checkout):
    repo.commit({"a": "1", "d/link": Path("../a"), "dangling": Path("none")})
    _, tree = await checkout()
    assert (tree / "d/link").read_text() == "1"


@pytest.mark.parametrize(
    ("links", "words"),
    [
        ({"x": "/nonexistent"}, "'x' leads out"),
        ({"x\n": "../tree.git"}, r"'x\\n' leads out"),
        ({"d/up": "..", "x": "d/up/.."}, "'x' leads out"),
        ({"x": "y", "y": "x"}, "'x' leads in a circle"),
    ],
)
async def test_a_link_out_of_the_tree_is_refused(links, words, repo, checkout):
    repo.commit({name: Path(target) for name, target in links.items()})
    with pytest.raises(GitRefused, match=words):
        await checkout()


async def test_a_submodule_is_refused_only_where_it_would_be_read(repo, checkout):
    commit = repo.commit({"apps/a": "1"})
    repo.git("update-index", "--add", "--cacheinfo", f"160000,{commit},lib/sub")
    repo.git("commit", "-mSubmodule")
    for path in (None, "./lib/", "lib/sub/deeper"):
        with pytest.raises(GitRefused, match="'lib/sub' is a submodule"):
            await checkout(path=path)
    _, tree = await checkout(path="apps")
    assert not [*(tree / "lib/sub").iterdir()]


def commit_tree(repo, content, *levels):
    """Commits a tree in which all names of a level have the same content."""
    entry = "100644 blob " + repo.git("hash-object", "-w", "--stdin", input=content)
    for names in levels:
        tree = repo.git("mktree", input="".join(f"{entry}\t{n}\n" for n in names).encode())
        entry = f"040000 tree {tree}"
    repo.git("update-ref", "HEAD", repo.git("commit-tree", "-mTree", tree))


@pytest.mark.parametrize(
    ("size", "levels", "words"),
    [
        (1, [range(10)] * 9, "too many files"),
        (1, [range(150)] * 2, "more than 20000 files"),
        (1 << 20, [range(101)], "files have more than 100"),
        (1, [["config"], [".git"]], "forbidden file name"),
        (1, [["x"], [".."]], "forbidden file name"),
    ],
)
async def test_a_bad_tree_is_refused_before_it_is_written(
    size, levels, words, repo, checkout, tmp_path
):
    commit_tree(repo, bytes(size), *levels)
    with pytest.raises(GitRefused, match=words):
        await checkout()
    assert not [*(tmp_path / "work 0/tree").iterdir()]


async def test_a_large_download_is_stopped_and_history_does_not_count(
    repo, checkout, tmp_path, monkeypatch
):
    monkeypatch.setattr(program, "BYTES_MAX", 100_000)
    rng = random.Random(0)
    repo.commit({f"big/{n}": rng.randbytes(50_000) for n in range(10)})
    with pytest.raises(GitRefused, match="the repository is too large"):
        await checkout()
    assert sum(p.stat().st_size for p in tmp_path.glob("work 0/**/*") if p.is_file()) < 110_000
    shutil.rmtree(repo.path / "big")
    commit = repo.commit({"a": "1"})
    assert (await checkout())[0] == commit


async def test_a_full_disk_is_worth_a_retry(repo, tmp_path):
    netns.skip_unless_possible()  # It needs root.
    repo.commit({"big": random.Random(0).randbytes(500_000)})
    (disk := tmp_path / "disk").mkdir()
    run("mount", "-ttmpfs", "-osize=200k", "tmpfs", disk)
    try:
        with pytest.raises(Unavailable, match="No space left") as caught:
            await git.checkout(GitSourceSpec(url=f"file://{repo.path}"), {}, disk / "tree")
    finally:
        run("umount", "--lazy", disk)
    assert type(caught.value) is Unavailable


async def test_a_missing_program_is_named_with_its_package(checkout, monkeypatch):
    monkeypatch.setattr(
        packages, "locate", lambda package: None if package == packages.SSH else "x"
    )
    with pytest.raises(GitRefused, match=r"ssh is not installed.*install openssh-client"):
        await checkout("git@host.invalid:x")


async def test_only_a_commit_signed_by_a_listed_ssh_key_is_written(repo, checkout, tmp_path):
    good, other = ssh_key(tmp_path / "good"), ssh_key(tmp_path / "other")
    repo.commit({"a": "1"})
    with pytest.raises(GitRefused, match="is not signed"):
        await checkout(signed_by=(good,))
    assert not [*(tmp_path / "work 0/tree").iterdir()]
    signing = "commit.gpgSign=true", "gpg.format=ssh", f"user.signingKey={tmp_path}/good"
    commit = repo.commit({"a": "2"}, *signing)
    assert (await checkout(signed_by=(other, good + "\n")))[0] == commit
    with pytest.raises(GitRefused, match="no valid signature"):
        await checkout(signed_by=(other,))
    changed = repo.git("cat-file", "commit", commit).replace("Change", "Other") + "\n"
    forged = repo.git("hash-object", "-tcommit", "-w", "--stdin", input=changed.encode())
    repo.git("update-ref", "HEAD", forged)
    with pytest.raises(GitRefused, match="no valid signature"):
        await checkout(signed_by=(good,))


@pytest.fixture
def gpg_home():
    if not shutil.which("gpg-agent"):
        pytest.skip("needs gpg and gpg-agent (scripts/test installs them)")
    with tempfile.TemporaryDirectory() as home:  # The path of the agent's socket must be short.
        yield Path(home)
        run("gpgconf", "--kill", "all", GNUPGHOME=home)


async def test_a_pgp_key_counts_until_it_is_revoked(repo, checkout, gpg_home, tmp_path):
    def gpg(*words, **more):
        return run("gpg", "--batch", "--passphrase=", *words, GNUPGHOME=str(gpg_home), **more)

    gpg("--quick-generate-key", "good", "ed25519")
    (revocation,) = gpg_home.glob("openpgp-revocs.d/*")
    gpg("--quick-generate-key", "other", "ed25519")
    good, other = (gpg("--armor", "--export", name) for name in ("good", "other"))
    signing = "commit.gpgSign=true", "user.signingKey=good"
    commit = repo.commit({"a": "1"}, *signing, GNUPGHOME=str(gpg_home))
    assert (await checkout(signed_by=(other, good)))[0] == commit
    gpg("--import", input=revocation.read_bytes().replace(b":-----BEGIN", b"-----BEGIN"))
    for key in (other, ssh_key(tmp_path / "key"), gpg("--armor", "--export", "good")):
        with pytest.raises(GitRefused, match="no valid signature"):
            await checkout(signed_by=(key,))
    with pytest.raises(GitRefused, match=r"read spec\.signedBy"):
        await checkout(signed_by=(good[:100],))

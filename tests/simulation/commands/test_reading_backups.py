"""What the commands say about a backup that is damaged, or that comes back without metadata."""

import pytest

from edgek.client import caller

CHECK = "edgek protect --check"
SKIPPED = r"security.NTACL (./bad\xff)"


def restore(site):
    history = site.read("edgek project history shop")["otherItems"]
    name = next(item["name"] for item in history if item["name"].startswith("backup-"))
    return f"edgek project restore shop {name} --yes"


def test_a_failed_rehearsal_is_told_until_one_passes_and_changes_nothing(site):
    repository = site.world.repository
    repository.damaged = set(repository.snapshots)
    before, snapshots = site.shop.state(), dict(repository.snapshots)

    result = site.attempt(CHECK)

    assert result.failure == "the check has 2 findings"
    assert "./writes could not be restored" in result.output
    site.shop.expect_as(before, "after a failed rehearsal")
    assert repository.snapshots == snapshots
    site.refuses(restore(site), "./writes could not be restored")
    assert "did not come back in a rehearsal" in site.attempt("edgek status", on="n2").output

    repository.damaged.clear()
    site.run(CHECK)
    assert "rehearsal" not in site.attempt("edgek status").output


@pytest.mark.parametrize("flags", ["", "--file db:writes"])
def test_a_check_and_a_restore_name_the_skipped_metadata(site, flags, monkeypatch):
    warnings = []
    monkeypatch.setattr(caller.current, "warn", warnings.append)
    site.world.repository.skipped = SKIPPED
    assert "shop: a restore skips this metadata of claim shop/" in site.run(CHECK)
    site.run(f"{restore(site)} {flags}", on="n2")
    assert f"the files are restored without this metadata: {SKIPPED}" in warnings

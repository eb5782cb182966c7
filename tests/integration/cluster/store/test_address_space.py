"""The store opens where a process has 39 address bits, as on Raspberry Pi 3 and 4."""

import subprocess
import sys

import pytest

from edgek.cluster.store.disk.lmdb import open_store
from edgek.config import Config
from edgek.errors import StoreUnavailable

CHILD = """
import sys, trio
from pathlib import Path
from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.errors import StoreUnavailable
from edgek.cluster.store import api
from edgek.cluster.store.disk import lmdb

async def main(folder, name, map_bytes=lmdb.MAP_BYTES):
    config = Config(node_name="n", state_dir=Path(folder))
    async with lmdb.open_store(config, cluster_id="c", node_key="k", map_bytes=int(map_bytes)) as s:
        await s.commit([api.Create(ObjectKey("ConfigMap", "default", name), {"data": {}})])
        print(len(s.list("ConfigMap").docs))

try:
    trio.run(main, *sys.argv[1:])
except StoreUnavailable as error:
    print(error.hint)
"""


def write(*arguments, bits=None):
    limit = ["prlimit", f"--as={1 << bits}"] if bits else []
    command = [*limit, sys.executable, "-c", CHILD, *map(str, arguments)]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def test_a_new_store_opens(tmp_path):
    assert write(tmp_path, "a", bits=39) == "1"


def test_a_store_that_was_made_with_a_map_of_one_tebibyte_opens(tmp_path):
    assert write(tmp_path, "a", 1 << 40) == "1"
    assert write(tmp_path, "b", bits=39) == "2"


def test_a_lower_limit_gets_a_smaller_map(tmp_path):
    assert write(tmp_path, "a", bits=34) == "1"


def test_a_limit_that_is_too_low_is_named_as_the_cause(tmp_path):
    assert "ulimit -v" in write(tmp_path, "a", bits=30)


async def test_only_a_file_that_is_no_store_is_called_damaged(tmp_path):
    async def hint():
        config = Config(node_name="n", state_dir=tmp_path)
        with pytest.raises(StoreUnavailable) as caught:
            async with open_store(config, cluster_id="c", node_key="k"):
                pass
        return caught.value.hint

    (tmp_path / "store" / "lock.mdb").mkdir(parents=True)
    assert (await hint()).startswith("keep the store")
    (tmp_path / "store" / "lock.mdb").rmdir()
    (tmp_path / "store" / "data.mdb").write_bytes(b"x" * 16384)
    assert (await hint()).startswith("data.mdb is damaged")

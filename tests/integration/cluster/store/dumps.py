"""The dumps of stores in `fixtures/store`."""

from base64 import b64decode
from pathlib import Path

import lmdb

from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "store"


def restore(dump: dict[str, list[list[str]]], folder: Path) -> None:
    folder.mkdir(parents=True)
    env = lmdb.open(str(folder), max_dbs=16)
    for name, rows in dump.items():
        db = env.open_db(name.encode())
        with env.begin(write=True, db=db) as txn:
            for k, v in rows:
                txn.put(b64decode(k), b64decode(v))
    env.close()

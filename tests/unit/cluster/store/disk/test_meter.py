import os

from edgek.cluster.store.disk.meter import WriteMeter

NOON = 43_200.0


def test_the_threads_bytes_are_added_to_the_stored_count_of_the_day(tmp_path):
    meter = WriteMeter((0, 5, 0))
    assert meter.today(NOON) == (5, 0)
    meter.open()  # this thread is the one to be counted
    with open(tmp_path / "file", "wb", buffering=0) as file:
        os.write(file.fileno(), bytes(1000))
    assert meter.committed(NOON) == (0, 1005, 1)
    assert meter.today(NOON) == (1005, 1)
    assert meter.today(NOON + 86_400) == (0, 0)
    meter.close()
    assert meter.today(NOON) == (1005, 1)

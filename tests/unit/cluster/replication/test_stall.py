"""When a node finds out that it exchanges objects with nobody."""

from random import Random

from edgek.cluster.replication.stall import STALL_S, StallDetector


def test_it_is_stalled_exactly_when_it_is_due():
    """Whatever the clock's last digits are: whoever waits until then would else look again and
    again in one moment."""
    rng = Random(1)
    for _ in range(1000):
        detector, began = StallDetector(), rng.uniform(0, 2 * STALL_S)
        assert not detector.look(linked=False, expected=True, now=began)
        due = detector.due()
        assert due is not None
        assert detector.look(linked=False, expected=True, now=due)
        assert detector.due() is None


def test_a_stream_or_nobody_there_ends_it():
    for seen in ({"linked": True, "expected": True}, {"linked": False, "expected": False}):
        detector = StallDetector()
        detector.look(linked=False, expected=True, now=0.0)
        assert detector.look(linked=False, expected=True, now=STALL_S)
        assert not detector.look(**seen, now=STALL_S + 1)
        assert detector.due() is None


def test_silence_of_all_peers_neither_begins_nor_ends_it():
    detector, seen = StallDetector(), {"linked": False, "expected": True}
    detector.look(**seen, now=0.0)
    assert not detector.look(**seen, now=STALL_S, alone=True)
    assert detector.look(**seen, now=detector.due())
    assert detector.look(**seen, now=3 * STALL_S, alone=True)

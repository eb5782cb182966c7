"""The crowd that `scripts/bench/sim` measures: a write reaches everybody, and so does a death."""

from tests.simulation.replication.crowd import Crowd


def test_a_write_and_a_death_are_known_everywhere():
    crowd = Crowd(1, 12, loss=0.01)
    crowd.net.run(5.0)
    crowd.write(0)
    crowd.net.run(20.0, until=lambda: crowd.spreads[0].last_s is not None)
    assert crowd.spreads[0].missing == 0
    crowd.kill()
    survivors = len(crowd.living)
    crowd.net.run(20.0, until=lambda: len(crowd.deaths[0].heard_s) >= survivors)
    assert len(crowd.deaths[0].heard_s) == survivors == 11

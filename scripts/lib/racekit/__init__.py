"""The parts of scripts/bench/race: its rows, its table, and an adapter for each engine."""

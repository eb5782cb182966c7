"""Updates, restore points and failovers in simulated clusters."""

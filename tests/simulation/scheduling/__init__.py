"""Where and when pods run in simulated clusters."""

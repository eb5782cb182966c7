"""The checks of its host that the agent makes itself. `edgek doctor` repeats them."""

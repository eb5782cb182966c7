"""Real hosts that join, fail and come back."""

"""Issues and renews certificates."""

"""The real controllers of one or several hosts over one store."""

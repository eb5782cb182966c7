"""Changes that would start a service without its data."""

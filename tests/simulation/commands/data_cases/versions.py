"""Changes of version that would rewind data, or that could not be undone."""

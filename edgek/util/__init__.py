"""Small helpers that several packages share. They may import only `errors`."""

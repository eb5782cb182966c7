"""The real controllers over a store in memory, stepped by hand."""

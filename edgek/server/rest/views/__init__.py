"""Objects that are served but not stored: converted versions, and computed ones."""

"""Emits an Event for each change in what runs that no controller or pod worker reports."""

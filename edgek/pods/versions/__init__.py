"""The images of an update: fetching the next ones, and keeping the last good ones."""

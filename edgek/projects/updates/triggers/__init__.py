"""What starts an update: an apply, a tag that has moved, or a new image that is about to run."""

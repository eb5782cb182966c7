"""`pull` and `build`: provide the images for the next `up`."""

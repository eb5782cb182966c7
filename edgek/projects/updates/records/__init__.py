"""Records the images, templates, configuration and files that a rollback must bring back."""

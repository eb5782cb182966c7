"""Earlier releases as members beside this checkout."""

"""What the annotations of `api/podspec/options.py` ask for. Most nodes never import it."""

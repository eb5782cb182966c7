"""Typed calls of edgek's own routes, one module for each subject. They raise Failure."""

"""The soak test: an owner lives with a Compose project on real hosts. See docs/dev/soak.md."""

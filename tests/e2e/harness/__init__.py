"""What several tests on real hosts share."""

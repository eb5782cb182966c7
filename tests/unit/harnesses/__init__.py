"""Tests of what the other tests are built on."""

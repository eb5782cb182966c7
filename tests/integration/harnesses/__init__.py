"""Tests of the disks and namespaces that other tests use."""

"""The keys, certificates and tokens that prove cluster membership, and their files."""

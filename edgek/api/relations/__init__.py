"""Rules that relate an object to others: what it names, its revisions, and why it must stay."""

"""The formats of the records that edgek keeps in annotations and Secrets."""

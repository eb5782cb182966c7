"""The application that the owner runs: a SQLite database and a folder of uploads."""

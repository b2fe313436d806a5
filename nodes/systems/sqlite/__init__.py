"""SQLite behind a small network server. It runs alone, or on files that `nodes.mirror` replicates."""

"""SQLite behind a small server: alone on one machine, or as an application of the file mirror."""

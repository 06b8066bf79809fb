"""How commands print: tables for people, JSON for programs, times, progress, and SQL to paste."""

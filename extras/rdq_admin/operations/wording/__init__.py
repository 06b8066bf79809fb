"""Puts rows into words, for the terminal and the console alike."""

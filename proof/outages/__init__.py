"""Tests "an outage that ends needs nobody" over generated outages.

A seed fixes a world (world.py): tasks, settings, a service that fails for a while, and what people
do meanwhile. One session lives through it on rdq's real functions, in skipped time (life.py). Then
nine properties judge what has happened (judge.py), what rdq has said of it (on_call.py), and its
events of `on_dead` (final.py).
A new kind of outage belongs in `world.draw`.
"""

"""Generates histories: harmless changes, a fault, its aging and its repair, with a question at each stage."""

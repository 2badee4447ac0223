"""Scenarios for the controllers and the scheduler, and the recorded outcomes."""

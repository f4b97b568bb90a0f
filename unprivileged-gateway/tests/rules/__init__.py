"""Checks the rules of `process` and of destinations with every source of a running gateway."""

"""Checks whom and what the listeners of a running gateway refuse."""

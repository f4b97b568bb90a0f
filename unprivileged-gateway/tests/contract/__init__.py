"""Checks that the current programs keep the last release's interface, and open the data of all. See README.md."""

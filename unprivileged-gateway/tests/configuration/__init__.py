"""Checks what the programs say about their files, flags and variables."""

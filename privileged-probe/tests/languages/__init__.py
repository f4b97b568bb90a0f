"""Profiles of a program in each language. The guests of kernels.sh run this package with only the standard library."""

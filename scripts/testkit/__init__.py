"""The code that the Python tests and benchmarks share. It needs only the standard library.

scripts/lib.sh puts its parent directory on PYTHONPATH. To run a test directly, set `PYTHONPATH=scripts`.
"""

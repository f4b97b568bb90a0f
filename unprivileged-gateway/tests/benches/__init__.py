"""The benchmarks. With the parent directory and scripts/ on PYTHONPATH, `python -m benches.NAME` runs one."""

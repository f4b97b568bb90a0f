"""The code that the Python tests and benchmarks share.

`checks`, `net`, `nodes`, `process`, `programs` and `schema` must need only the standard library, because virtual
machines import them. The other modules may use the packages of scripts/requirements.txt.

scripts/lib.sh puts the parent directory on PYTHONPATH, and pyproject.toml does so for pytest.
"""

"""The tests of the chart that need no cluster. They render it with Helm's library."""

import pytest

pytest.importorskip("helm_python", reason="the packages of helm/tests/requirements.txt are not installed")

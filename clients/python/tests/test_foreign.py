"""Tests that other projects wrote for their extension points, from their source distributions."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import PATIENCE, Server

SOURCES = Path(sys.prefix) / "sources"
"""test.sh downloads them."""
SUITES = {
    "kombu": ("t/integration/test_ebbmark.py", 28, ["-o", "python_classes=Test", "-n", "6"]),
    # The newest releases of what Scrapy needs warn of things that will change.
    "scrapy": ("tests/test_ebbmark.py", 6, ["-W", "ignore::DeprecationWarning"]),
}
"""Where our file goes, how many tests it has, and options of pytest."""


@pytest.mark.parametrize("project", SUITES)
def test_suite(project: str, server: Server) -> None:
    path, count, options = SUITES[project]
    (source,) = SOURCES.glob(f"{project}-*/")
    shutil.copy(Path(__file__).parent / f"foreign/{project}_tests.py", source / path)
    # Scrapy's tests make no certificates if they take themselves for a worker of pytest-xdist.
    env = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *options, path],
        cwd=source,
        env={**env, "EBBMARK_URL": server.url},
        stdout=subprocess.PIPE,
        text=True,
        timeout=3 * PATIENCE,
    )
    assert run.returncode == 0, run.stdout
    assert re.search(rf"^{count} passed in ", run.stdout, re.MULTILINE), run.stdout

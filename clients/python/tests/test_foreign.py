"""Tests that other projects wrote for their extension points, from their source distributions."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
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


@pytest.fixture(scope="module")
def runs(server: Server) -> Iterator[dict[str, subprocess.Popen[str]]]:
    """All suites at the same time: they sleep a lot."""
    runs: dict[str, subprocess.Popen[str]] = {}
    for project, (path, _, options) in SUITES.items():
        (source,) = SOURCES.glob(f"{project}-*/")
        shutil.copy(Path(__file__).parent / f"foreign/{project}_tests.py", source / path)
        runs[project] = subprocess.Popen(
            [sys.executable, "-m", "pytest", "-q", *options, path],
            cwd=source,
            env={**os.environ, "EBBMARK_URL": server.url},
            stdout=subprocess.PIPE,
            text=True,
        )
    yield runs
    for run in runs.values():
        run.kill()
        run.communicate()


@pytest.mark.parametrize("project", SUITES)
def test_suite(project: str, runs: dict[str, subprocess.Popen[str]]) -> None:
    output = runs[project].communicate(timeout=3 * PATIENCE)[0]
    assert runs[project].returncode == 0, output
    assert re.search(rf"^{SUITES[project][1]} passed in ", output, re.MULTILINE), output

"""Three crawlers on Debian's git-doc behind nginx. Each is killed three times, and must keep what `wget -r` finds.

Only `test.sh --long` runs this. It needs apt-get, nginx and wget.
"""

import gzip
import json
import random
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlparse

import pytest
from support import PATIENCE, REPOSITORY, Server, eventually, programs_of

KILLS = 3
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
  include /etc/nginx/mime.types;
  access_log access.log;
  gzip on;
  server { listen 127.0.0.1:%d; root usr/share/doc/git-doc; }
}
"""


@dataclass
class Tree:
    url: str
    access_log: Path
    files: dict[str, bytes]
    """What wget has fetched, by path."""

    @property
    def pages(self) -> set[str]:
        return {path for path in self.files if path.endswith(".html")}

    def served(self) -> int:
        return self.access_log.read_bytes().count(b"\n")


@pytest.fixture(scope="module")
def tree(tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config) -> Iterator[Tree]:
    if not pytestconfig.getoption("--long"):
        pytest.skip("takes a minute")
    folder = tmp_path_factory.mktemp("tree")
    subprocess.run("apt-get download git-doc && dpkg-deb -x git-doc_*.deb .", shell=True, cwd=folder, check=True)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    (folder / "nginx.conf").write_text(NGINX % port)
    nginx = subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "error.log"])
    try:
        eventually((folder / "nginx.pid").exists)
        url = f"http://127.0.0.1:{port}/git.html"
        # 8: some links of the tree lead to a 404.
        wget = subprocess.run(["wget", "-q", "-r", "-l", "inf", "-nH", "-P", "wget", url], cwd=folder)
        assert wget.returncode in (0, 8)
        paths = [path for path in (folder / "wget").rglob("*") if path.is_file()]
        files = {f"/{path.relative_to(folder / 'wget')}": path.read_bytes() for path in paths}
        assert len(files) > 200
        yield Tree(url, folder / "access.log", files)
    finally:
        nginx.kill()
        nginx.wait()


@pytest.fixture(autouse=True)
def folder(tree: Tree, tmp_path: Path, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("EBBMARK_URL", server.url)
    monkeypatch.chdir(tmp_path)


def crawl(tree: Tree, *command: str | Path, cwd: Path | None = None) -> None:
    def run(kill_after: int | None) -> int:
        moment = tree.served() + (kill_after or 0)
        with subprocess.Popen(command, cwd=cwd) as crawler:
            try:
                if kill_after is None:
                    return crawler.wait(3 * PATIENCE)
                eventually(lambda: tree.served() >= moment or crawler.poll() is not None)
            finally:
                crawler.kill()
        return crawler.returncode

    assert [run(random.randint(10, len(tree.pages) // (KILLS + 2))) for _ in range(KILLS)] == [-9] * KILLS
    assert run(None) == 0


def write_program(page: str, name: str, changes: dict[str, str]) -> None:
    text = programs_of(REPOSITORY / page)[name]
    for old, new in changes.items():
        assert old in text
        text = text.replace(old, new)
    Path(name).write_text(text)


def check_pages(tree: Tree, name: str, urls: list[str]) -> None:
    paths = [path for url in urls if (path := unquote(urlparse(url).path)).endswith(".html")]
    print(f"{name}: {len(set(paths))} of wget's {len(tree.pages)} pages, {len(paths) - len(set(paths))} twice")
    assert set(paths) == tree.pages


def test_the_example_crawler(tree: Tree) -> None:
    flags = ["--data", str(Path.cwd()), "--allow-private", "--delay-ms", "0", "--lease-ms", "2000"]
    crawl(tree, "node", "--import", "tsx", "crawler-example/crawl.ts", tree.url, *flags, cwd=REPOSITORY)
    archive = gzip.decompress(Path("pages.warc.gz").read_bytes())
    records = re.finditer(rb"Target-URI: (\S+).*?\r\n\r\nHTTP/1.1 (\d+).*?content-length: (\d+)\r\n\r\n", archive, re.S)
    files = [
        (unquote(urlparse(record[1].decode()).path), archive[record.end() : record.end() + int(record[3])])
        for record in records
        if record[2] == b"200"
    ]
    print(f"crawler-example: {len(files)} of wget's {len(tree.files)} files")
    assert sorted(path for path, _ in files) == sorted(tree.files)
    assert [path for path, body in files if body != tree.files[path]] == []


def test_a_crawl_spider(tree: Tree) -> None:
    write_program(
        "docs/scrapy.md", "manual.py", {"https://docs.example.org/": tree.url, "docs.example.org": "127.0.0.1"}
    )
    settings = ["-s", "DOWNLOAD_DELAY=0", "-s", "EBBMARK_LEASE_TIME=5", "-L", "WARNING"]
    crawl(tree, sys.executable, "-m", "scrapy", "runspider", "manual.py", "-o", "items.jsonl", *settings)
    check_pages(tree, "CrawlSpider", [json.loads(line)["url"] for line in Path("items.jsonl").read_text().splitlines()])


def test_crawlee(tree: Tree) -> None:
    write_program("docs/crawlee.md", "books.py", {"https://books.toscrape.com/": tree.url, "delay=0.5": "lease_time=5"})
    crawl(tree, sys.executable, "books.py")
    records = Path("storage/datasets/default").glob("0*.json")
    check_pages(tree, "Crawlee", [json.loads(path.read_text())["url"] for path in records])

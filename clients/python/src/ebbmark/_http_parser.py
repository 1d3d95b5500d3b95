"""Reads an answer of HTTP/1.1 from the bytes that have arrived."""

import re
from typing import NamedTuple

_HEAD_BYTES = 64 * 1024
_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d+)")
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:[ \t]*chunked")
_CLOSE = re.compile(rb"\r\nconnection:[ \t]*close")
_PROXY = re.compile(rb"\r\n(?:server|via):")


class Answer(NamedTuple):
    status: int
    body: bytes
    keeps: bool
    """Whether the connection can carry another call."""
    is_proxied: bool = False
    """Whether the answer has a `Server` or `Via` header, which only a proxy adds."""
    download_seconds: float = 0
    """The time from the answer's first byte to its last."""


def read_answer(data: bytearray, has_ended: bool, has_body: bool = True) -> Answer | None:
    """Parses an answer, or returns None while it is incomplete. Raises ValueError if the data is not HTTP.

    has_body: false for CONNECT, whose answer ends with its head, whatever its headers say (RFC 9110, 9.3.6).
    """
    while (end := data.find(b"\r\n\r\n")) >= 0 and int(data[9:12]) < 200:
        del data[: end + 4]  # Skips an interim answer, such as 100 Continue.
    if end < 0:
        if len(data) > _HEAD_BYTES or (data and not data.startswith(b"HTTP/"[: len(data)])):
            raise ValueError("does not speak HTTP")
        return None
    head = bytes(data[:end]).lower()
    status = int(head[9:12])
    start = end + 4
    keeps = head.startswith(b"http/1.1") and _CLOSE.search(head) is None
    is_proxied = _PROXY.search(head) is not None
    if status in (204, 304) or not has_body:
        return Answer(status, b"", keeps, is_proxied)
    if _CHUNKED.search(head):
        body = _read_chunks(data, start)
        return None if body is None else Answer(status, body, keeps, is_proxied)
    if length := _LENGTH.search(head):
        stop = start + int(length[1])
        return Answer(status, bytes(data[start:stop]), keeps, is_proxied) if len(data) >= stop else None
    return Answer(status, bytes(data[start:]), False, is_proxied) if has_ended else None


def _read_chunks(data: bytearray, at: int) -> bytes | None:
    chunks: list[bytes] = []
    while (line := data.find(b"\r\n", at)) >= 0:
        size = int(bytes(data[at:line]).split(b";")[0], 16)
        if size < 0:
            raise ValueError("sent a chunk with a negative size")
        at = line + 2
        if size == 0:
            # Trailers may follow, up to an empty line.
            return b"".join(chunks) if data.find(b"\r\n\r\n", line) >= 0 else None
        chunks.append(bytes(data[at : at + size]))
        at += size + 2
    return None

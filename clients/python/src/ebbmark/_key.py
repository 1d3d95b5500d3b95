"""The API key of a client."""

import os
import re
from pathlib import Path

from ._errors import QueueError, invalid

_KEY = re.compile(r"ebb_[0-9a-f]+_[0-9a-f]+")


def key_from_environment() -> str | None:
    key, path = os.environ.get("EBBMARK_KEY", ""), os.environ.get("EBBMARK_KEY_FILE", "")
    if key and path:
        raise QueueError("invalid-input", "EBBMARK_KEY and EBBMARK_KEY_FILE are both set; set one of them")
    if not path:
        return check_key(key, "EBBMARK_KEY") if key else None
    try:
        return check_key(Path(path).read_text(), "EBBMARK_KEY_FILE")
    except (OSError, UnicodeDecodeError) as error:
        raise QueueError("invalid-input", f"EBBMARK_KEY_FILE: {path!r} cannot be read: {error}") from None


def check_key(text: str, path: str) -> str:
    key = text.strip()
    if _KEY.fullmatch(key):
        return key
    # The error omits the text, because even a malformed key may be a secret.
    raise invalid(path, "the value", "an API key", "ebb_4f0c1d2e3b5a_…, as `ebbmark keys create` prints it")

from __future__ import annotations

import logging

log = logging.getLogger("ebbmark")

"""Hides the client's event loop from other greenlets.

Under gevent and eventlet, the client's thread is a greenlet, but asyncio has one running loop for each real thread.
All code would then seem to run in the client's loop: `asyncio.run` and each query of Django would raise an error.
"""
# pyright: reportPrivateUsage=false

import asyncio
import sys


def isolate_running_loop() -> None:
    """Gives the calling greenlet a running loop of its own. Does nothing on a real thread."""
    greenlet = sys.modules.get("greenlet")
    # `settrace` is missing while another thread is still importing the module.
    if greenlet is None or not hasattr(greenlet, "settrace") or greenlet.getcurrent().parent is None:
        return
    current = greenlet.getcurrent()
    hidden = asyncio._get_running_loop()
    asyncio._set_running_loop(None)

    def swap_loops(event: str, greenlets: tuple[object, object]) -> None:
        nonlocal hidden
        if current in greenlets:
            shown, hidden = hidden, asyncio._get_running_loop()
            asyncio._set_running_loop(shown)
        if previous is not None:
            previous(event, greenlets)

    previous = greenlet.settrace(swap_loops)

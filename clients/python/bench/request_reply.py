"""Measures publish to result with 32 callers, beside the TypeScript client: rounds in turns, on one server.

    npm run build && python clients/python/bench/request_reply.py [--rounds 5] [--seconds 4]

In each round one process publishes and waits for results, another one answers. Prints round trips a second, and the
processor time that both processes take for one, start included: other programs on the machine disturb that less.
"""

from __future__ import annotations

import argparse
import asyncio
import resource
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support import server_of_its_own

from ebbmark import AsyncClient, AsyncTask, Client

PAYLOAD = "x" * 200
CALLERS = 32


async def answer(url: str, topic: str) -> None:
    async def echo(task: AsyncTask) -> object:
        return task.payload

    print("ready", flush=True)
    await AsyncClient(url).subscriber(topic).run(echo, concurrency=CALLERS)


def answer_by_threads(url: str, topic: str) -> None:
    print("ready", flush=True)
    Client(url).subscriber(topic).run(lambda task: task.payload, concurrency=CALLERS)


async def request(url: str, topic: str, seconds: float) -> float:
    async with AsyncClient(url) as client:
        publisher = client.publisher()
        began = time.perf_counter()

        async def call() -> int:
            count = 0
            while time.perf_counter() - began < seconds:
                assert await (await publisher.publish(topic, PAYLOAD)).result() == PAYLOAD
                count += 1
            return count

        return sum(await asyncio.gather(*(call() for _ in range(CALLERS)))) / (time.perf_counter() - began)


def request_by_threads(url: str, topic: str, seconds: float) -> float:
    with Client(url) as client:
        publisher = client.publisher()
        began = time.perf_counter()
        counts = [0] * CALLERS

        def call(number: int) -> None:
            while time.perf_counter() - began < seconds:
                assert publisher.publish(topic, PAYLOAD).result() == PAYLOAD
                counts[number] += 1

        threads = [threading.Thread(target=call, args=(number,)) for number in range(CALLERS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        return sum(counts) / (time.perf_counter() - began)


PEERS = {
    "TypeScript": ["node", str(Path(__file__).with_name("peer.mjs"))],
    "Python, asyncio": [sys.executable, __file__, "--peer", "asyncio"],
    "Python, threads": [sys.executable, __file__, "--peer", "threads"],
}


def processor_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def round_of(peer: str, url: str, seconds: float) -> tuple[float, float]:
    """Round trips a second, and the processor time of each in milliseconds."""
    used = processor_seconds()
    topic = f"bench/{time.monotonic_ns()}"
    worker = subprocess.Popen(
        [*PEERS[peer], "answer", url, topic, str(CALLERS), "0"], stdout=subprocess.PIPE, text=True
    )
    try:
        assert worker.stdout is not None
        worker.stdout.readline()
        command = [*PEERS[peer], "request", url, topic, str(CALLERS), str(seconds)]
        rate = float(subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout)
    finally:
        worker.kill()
        worker.wait()
    return rate, (processor_seconds() - used) * 1000 / (rate * seconds)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--peer", choices=["asyncio", "threads"])
    parser.add_argument("role", nargs="*")
    options = parser.parse_args()
    if options.peer is not None:
        role, url, topic, _, seconds = options.role
        is_threaded = options.peer == "threads"
        if role == "request":
            order = url, topic, float(seconds)
            print(request_by_threads(*order) if is_threaded else asyncio.run(request(*order)))
        elif is_threaded:
            answer_by_threads(url, topic)
        else:
            asyncio.run(answer(url, topic))
        return
    measured: dict[str, list[tuple[float, float]]] = {peer: [] for peer in PEERS}
    with server_of_its_own() as server:
        for peer in PEERS:
            round_of(peer, server.url, 1)
        for _ in range(options.rounds):
            for peer, rounds in measured.items():
                rounds.append(round_of(peer, server.url, options.seconds))
    for peer, rounds in measured.items():
        rates, costs = zip(*rounds, strict=True)
        shares = [rate / beside for rate, (beside, _) in zip(rates, measured["TypeScript"], strict=True)]
        share = (
            f"{statistics.median(shares):.2f} of TypeScript in its round (from {min(shares):.2f} to {max(shares):.2f})"
        )
        print(
            f"{peer:16}{statistics.median(rates):6.0f}/s, {share}, {statistics.median(costs):.2f} ms of processor each"
        )


if __name__ == "__main__":
    main()

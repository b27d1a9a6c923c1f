"""Measures the summary's rows, in runs that are long enough to separate close results."""

import os
from collections.abc import Callable

import noop
import workloads
from peers import Peer

SECONDS = float(os.environ["HEADLINE_SECS"])
PAIRS = int(os.environ["PAIRS"])


def single(peer: Peer) -> dict[str, float]:
    peer.prepare()
    with noop.running(peer, noop.PRODUCERS) as fleet:
        return noop.single(peer, fleet, SECONDS)


TESTS: dict[str, Callable[[Peer], dict[str, float]]] = {
    "requests": lambda peer: noop.concurrent(peer, noop.REQUESTS, "local", SECONDS),
    "rate": lambda peer: noop.bulk(peer, SECONDS),
    "web": lambda peer: workloads.measure(peer, "local", "web", SECONDS),
    "single": single,
    "steps": lambda peer: workloads.measure(peer, "local", "steps", SECONDS),
    "pooled": lambda peer: workloads.measure(peer, "local", "query", SECONDS),
}


def part(test: str, peer: Peer) -> None:
    peer.keep(f"headline {test}", **TESTS[test](peer))

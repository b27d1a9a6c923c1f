"""Compares queue names and patterns. A pattern is a prefix followed by `*`."""

from collections.abc import Iterable


def matches_queue(name: str, queue: str) -> bool:
    return queue.startswith(name[:-1]) if name.endswith("*") else queue == name


def queues_overlap(first: str, second: str) -> bool:
    """Whether some queue matches both names or patterns."""
    return matches_queue(first, second) or matches_queue(second, first)


def without_overlaps(queues: Iterable[str]) -> list[str]:
    """Drops duplicates, and the names and patterns that another pattern covers."""
    names = dict.fromkeys(queues)
    patterns = [name for name in names if name.endswith("*")]
    return [n for n in names if not any(p != n and matches_queue(p, n) for p in patterns)]

"""Remembers which items a `map` had, so that a later attempt pairs each result with its own item."""

import hashlib
import json
from collections import defaultdict, deque

from ._json import Object

# The server keeps steps whose names begin so, and does not show them.
NOTE = "(tripod) "

_DIGITS = 12


def note_name(step: str) -> str:
    return f"{NOTE}items of {step}"


def digests(children: list[Object]) -> list[str]:
    """They do not depend on the names of the parameters, or on the order of keys."""
    texts = (json.dumps(list(child["payload"].values()), sort_keys=True) for child in children)
    return [hashlib.sha256(text.encode()).hexdigest()[:_DIGITS] for text in texts]


def note(children: list[Object]) -> Object:
    # A worker in another language writes its JSON in another way.
    return {"python": "".join(digests(children))}


def places(saved: Object | None, children: list[Object], count: int) -> list[int] | None:
    """For each item of now, the place of its child among the `count` that were added; `None` if the items differ."""
    if not saved or "python" not in saved:
        return list(range(count))
    unused: dict[str, deque[int]] = defaultdict(deque)
    for place in range(count):
        unused[saved["python"][place * _DIGITS : (place + 1) * _DIGITS]].append(place)
    found = [unused[digest].popleft() for digest in digests(children) if unused[digest]]
    return found if len(found) == len(children) == count else None

"""Gives a fork the random numbers of a fresh process: its own, unless a seed was set."""

import functools
import os
import random
import sys
import weakref
from typing import Any

# The module `random` has one generator for its functions, and Python seeds that anew in a fork.
_SHARED: Any = random.random.__self__  # type: ignore[attr-defined]
_SEEDED: weakref.WeakSet[random.Random] = weakref.WeakSet()
# False in a fork, whose own forks get new numbers as they do anywhere.
_is_loading = True


def watch() -> None:
    """From now on, notes which generators of `random` get a seed. They do not remember that."""
    plain_seed = random.Random.seed

    @functools.wraps(plain_seed)
    def seed(generator: random.Random, a: Any = None, version: int = 2) -> None:
        (_SEEDED.discard if a is None else _SEEDED.add)(generator)
        plain_seed(generator, a, version)

    random.Random.seed = seed  # type: ignore[assignment,method-assign]
    random.seed = _SHARED.seed
    states: list[Any] = []
    # This runs before the program's own functions for a fork, which may set another seed.
    os.register_at_fork(
        before=lambda: states.append(_SHARED.getstate()) if _is_loading and _SHARED in _SEEDED else None,
        after_in_child=lambda: _SHARED.setstate(states.pop()) if states else None,
        after_in_parent=states.clear,
    )


def generators_among(objects: list[Any]) -> list[Any]:
    numpy = sys.modules.get("numpy.random")
    kinds = (random.Random, numpy.BitGenerator) if numpy else random.Random
    return [it for it in objects if issubclass(type(it), kinds) and type(it) is not random.SystemRandom]


def reseed(generators: list[Any]) -> None:
    """Runs in a fork."""
    global _is_loading
    _is_loading = False
    for generator in generators:
        if isinstance(generator, random.Random):
            if generator not in _SEEDED:
                generator.seed()
        elif _has_drawn_its_seed(generator):
            # In place, since other objects point into it. This also renews the seed of `spawn`.
            generator.__init__()
    torch = getattr(sys.modules.get("torch"), "default_generator", None)
    # It draws a seed of 64 bits, so a short one is the program's.
    if torch and torch.initial_seed() >> 32:
        torch.seed()


def _has_drawn_its_seed(generator: Any) -> bool:
    """numpy draws a seed of 128 bits, so a short one is the program's."""
    if generator._seed_seq is not None:
        seed = getattr(generator._seed_seq, "entropy", None)
        return isinstance(seed, int) and seed >> 64 > 0
    # `numpy.random.seed` keeps no seed. It leaves this state only if it is called without one.
    state = generator.state.get("state", {})
    return "pos" in state and (state["pos"], state["key"][0]) == (623, 1 << 31)

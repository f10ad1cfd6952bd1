"""Gives a fork the random numbers of a fresh process.

Nothing in a generator tells where its seed has come from. So the program is loaded twice. A generator
that has the same state both times keeps it, and any other gets a new one in each fork.
"""

import functools
import gc
import hashlib
import os
import random
import sys
from collections.abc import Callable, Iterator
from typing import Any

# Takes the random bytes of a fork.
_Renew = Callable[[bytes], object]

_SHARED: Any = random.random.__self__  # type: ignore[attr-defined]
# Empty once a fork is set up, so that its own forks get their numbers as they do anywhere.
_RENEWALS: list[tuple[Any, _Renew]] = []
_OBSTACLES: list[str] = []


def watch() -> None:
    # This runs before the program's own functions for a fork, which may set another seed.
    os.register_at_fork(after_in_child=_renew)


def digests(objects: list[Any]) -> set[str]:
    return {_digest(state) for _, state, _ in _generators(objects)}


def plan(objects: list[Any], first_digests: set[str]) -> None:
    for generator, state, renew in _generators(objects):
        if (digest := _digest(state)) not in first_digests:
            _RENEWALS.append((generator, functools.partial(renew, generator, digest)))
        elif generator is _SHARED:
            # Python seeds this one anew in every fork.
            _RENEWALS.append((generator, functools.partial(_keep_shared, state)))


def finish() -> list[str]:
    """Returns the generators that this fork could not renew."""
    _RENEWALS.clear()
    return list(dict.fromkeys(_OBSTACLES))


def _renew() -> None:
    salt = os.urandom(16)
    for generator, renew in _RENEWALS:
        try:
            renew(salt)
        except Exception as error:  # noqa: BLE001
            _OBSTACLES.append(f"the generator {type(generator).__qualname__}, which takes no new seed ({error!r})")


def _generators(objects: list[Any]) -> Iterator[tuple[Any, Any, Callable[[Any, str, bytes], object]]]:
    """Each with its state and the function that renews it, in the order in which they depend on each other."""
    kinds = set(map(type, objects))

    def instances(base: type) -> list[Any]:
        wanted = {it for it in kinds if issubclass(it, base) and not issubclass(it, random.SystemRandom)}
        return [it for it in objects if type(it) in wanted]

    yield from ((it, it.getstate(), _renew_plain) for it in instances(random.Random))
    if numpy := sys.modules.get("numpy.random"):
        yield from ((it, it.entropy, _renew_sequence) for it in instances(numpy.SeedSequence))
        for it in instances(numpy.BitGenerator):
            yield it, it.state, _renew_from_sequence if _is_unused(it) else _renew_bits
        yield from ((it, it.get_state(legacy=False), _drop_spare_number) for it in instances(numpy.RandomState))
    if default := getattr(sys.modules.get("torch"), "default_generator", None):
        # The collector does not list these, but it knows what refers to them.
        found = {id(it): it for holder in objects for it in gc.get_referents(holder) if type(it) is type(default)}
        yield from ((it, it.get_state(), _renew_torch) for it in (found | {id(default): default}).values())


def _digest(state: Any) -> str:
    return hashlib.sha256(repr(_plain(state)).encode()).hexdigest()


def _plain(state: Any) -> Any:
    """The text of an array leaves items out."""
    if isinstance(state, dict):
        return {key: _plain(item) for key, item in state.items()}
    return state.tolist() if hasattr(state, "tolist") else state


def _seed(digest: str, salt: bytes, size: int = 16) -> int:
    """Generators that had the same state get the same seed, as they would in a fresh process."""
    return int.from_bytes(hashlib.sha256(salt + digest.encode()).digest()[:size], "big")


def _keep_shared(state: Any, _: bytes) -> None:
    _SHARED.setstate(state)


def _renew_plain(generator: Any, digest: str, salt: bytes) -> None:
    generator.seed(_seed(digest, salt))


def _renew_sequence(sequence: Any, digest: str, salt: bytes) -> None:
    # In place, since other objects refer to it.
    sequence.__init__(**sequence.state | {"entropy": _seed(digest, salt)})


def _is_unused(bits: Any) -> bool:
    """If so, the entropy of its `SeedSequence` reproduces it, and must do so in a fork."""
    try:
        return bool(_plain(type(bits)(bits.seed_seq).state) == _plain(bits.state))
    except (AttributeError, TypeError, ValueError, NotImplementedError):
        return False


def _renew_from_sequence(bits: Any, digest: str, salt: bytes) -> None:
    bits.state = type(bits)(bits.seed_seq).state


def _renew_bits(bits: Any, digest: str, salt: bytes) -> None:
    bits.state = type(bits)(_seed(digest, salt)).state


def _drop_spare_number(legacy: Any, digest: str, salt: bytes) -> None:
    """It draws normal numbers in pairs, and keeps the second."""
    legacy.set_state(legacy.get_state(legacy=False) | {"has_gauss": 0, "gauss": 0.0})


def _renew_torch(generator: Any, digest: str, salt: bytes) -> None:
    generator.manual_seed(_seed(digest, salt, 8))

"""What the check must know of each program. The programs themselves are in `programs/src`."""

from dataclasses import dataclass

from inputs import ARTICLES, CSV, JSON, LOGS, PNG, Inputs


@dataclass(frozen=True)
class Program:
    name: str
    inputs: Inputs
    # How often a run goes through the inputs, so that it takes about two seconds.
    rounds: int
    # How many requests a service gets at once; 0 for a batch.
    clients: int = 0
    # Whether the program installs `CountingAllocator` when it uses Tripod.
    is_counted: bool = True
    # The result for an input is the file whose name has this suffix after the input's.
    result_suffix: str | None = None
    needs_origin: bool = False
    # Whether the results must come in the order of the inputs.
    is_ordered: bool = False


# These are built without the feature `heavy`.
LIGHT = [
    Program("json", JSON, rounds=5, result_suffix=".txt"),
    Program("zstd", LOGS, rounds=3),
    Program("zstd-stream", LOGS, rounds=3),
    Program("csv", CSV, rounds=2, is_counted=False),
    Program("in-order", CSV, rounds=2, is_ordered=True),
    Program("children", CSV, rounds=4),
]

PROGRAMS = [
    *LIGHT,
    Program("image", PNG, rounds=6),
    Program("image-threads", PNG, rounds=6, is_ordered=True),
    Program("sqlite", CSV, rounds=3),
    Program("http-client", JSON, rounds=2, needs_origin=True),
    # Without Tripod, these loads fit into ten times the need, but most do not fit into 2.5 times.
    Program("uploads", JSON, rounds=5, clients=8),
    Program("cache", JSON, rounds=6, clients=8),
    Program("websockets", ARTICLES, rounds=32, clients=32),
    Program("http2", CSV, rounds=4, clients=8),
    Program("compression", JSON, rounds=4, clients=8),
    Program("search", LOGS, rounds=1, clients=8),
    Program("mails", JSON, rounds=4, clients=8),
]

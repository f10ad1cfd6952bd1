"""pool.py FILE: two workers each count the lines in one half of the file."""

import multiprocessing
import os
import sys
from collections import Counter

context = multiprocessing.get_context("fork")
# The workers reach their peaks together, so that the need of a job does not depend on chance.
loaded = context.Barrier(2)


def count(half: int) -> Counter[bytes]:
    size = os.path.getsize(sys.argv[1]) // 2
    with open(sys.argv[1], "rb") as file:
        file.seek(half * size)
        text = file.read(size)
    lines = text.splitlines()
    loaded.wait()
    return Counter(lines)


with context.Pool(2) as pool:
    first, second = pool.map(count, range(2))
print((first + second).most_common(10))

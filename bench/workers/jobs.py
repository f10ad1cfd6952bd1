"""The work that all competitors do, and a record of it that does not depend on them."""

import os
import zlib

MIB = (20, 60, 200, 600)


def note(number: int) -> None:
    file = os.open("done", os.O_WRONLY | os.O_APPEND)
    os.write(file, b"%7d\n" % number)
    os.close(file)


def work(job: list[int]) -> None:
    """Fills so many MiB, and computes for a while with them held."""
    number, mib = job
    if mib:
        blocks = [bytes([index % 255 + 1]) * (1 << 20) for index in range(mib)]
        for index in range(600):
            zlib.adler32(blocks[index % mib])
    note(number)

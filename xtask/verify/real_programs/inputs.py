"""The contents of input files. Each is a function of a random generator and a size, and needs no other program."""

import json
import math
from random import Random


def repeated_bytes(random: Random, count: int) -> bytes:
    """Repetitions let a compressor fill its tables within a second."""
    block = random.randbytes(50_021)
    return (block * (count // len(block) + 1))[:count]


def lines(random: Random, count: int) -> bytes:
    """Lines of 400 bytes, of which 500 differ."""
    different = [f"{random.getrandbits(1596):0399x}\n".encode() for _ in range(500)]
    return b"".join(random.choices(different, k=count))


def words(random: Random, count: int) -> bytes:
    """Words of 96 characters, one on each line."""
    return random.randbytes(48 * count).hex("\n", 48).encode() + b"\n"


def json_records(random: Random, count: int) -> bytes:
    records = [{"price": random.randrange(1000), "shop": random.randrange(50), "items": [{}] * 12} for _ in range(500)]
    different = [json.dumps(it) for it in records]
    return f"[{','.join(random.choices(different, k=count))}]".encode()


def picture(random: Random, pixels: int) -> bytes:
    side = math.isqrt(pixels)
    return f"P5 {side} {side} 255\n".encode() + repeated_bytes(random, side * side)


def video(random: Random, frames: int) -> bytes:
    header = b"YUV4MPEG2 W160 H90 F25:1 C420\n"
    return header + b"".join(b"FRAME\n" + random.randbytes(160 * 90 * 3 // 2) for _ in range(frames))


def c_source(random: Random, rows: int) -> bytes:
    """An embedded text with rows of 1,000 bytes, of which the compiler holds several copies."""
    text = "".join(f'"{random.randbytes(500).hex()}"\n' for _ in range(rows))
    return f"static const char text[] =\n{text};\nint middle(void) {{ return sizeof text + text[{rows * 500}]; }}\n".encode()


def numpy_array(random: Random, count: int) -> bytes:
    header = str({"descr": "<u4", "fortran_order": False, "shape": (count,)}).ljust(117).encode() + b"\n"
    return b"\x93NUMPY\x01\x00" + len(header).to_bytes(2, "little") + header + repeated_bytes(random, 4 * count)

"""The types of the standard library that travel as one text or number of JSON."""

import base64
import re
import zoneinfo
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from pathlib import Path, PurePath
from typing import Any, NamedTuple
from uuid import UUID


class Scalar(NamedTuple):
    dump: Callable[[Any], object]
    load: Callable[[Any, Any], object]
    """Takes the annotated class and the JSON."""


def _dump_datetime(value: datetime) -> str:
    """A named zone follows in brackets, as in RFC 9557. An offset alone would not know of summer time."""
    zone = value.tzinfo.key if isinstance(value.tzinfo, zoneinfo.ZoneInfo) else None
    return value.isoformat() + (f"[{zone}]" if zone else "")


def _load_datetime(kind: type[datetime], text: str) -> datetime:
    text, _, zone = text.partition("[")
    value = kind.fromisoformat(_for_python(text))
    return value.astimezone(zoneinfo.ZoneInfo(zone.removesuffix("]"))) if zone else value


def _for_python(text: str) -> str:
    """Python 3.10 reads no `Z`, and only fractions of three or six digits."""
    text = re.sub(r"\.(\d+)", lambda found: f".{found[1]:0<6.6}", text)
    return re.sub("[Zz]$", "+00:00", text)


def _dump_bytes(value: bytes) -> str:
    return base64.b64encode(value).decode()


def _load_bytes(kind: type[bytes], text: str) -> bytes:
    return kind(base64.b64decode(text, validate=True))


def _load_decimal(kind: type[Decimal], data: object) -> Decimal:
    if type(data) not in (str, int, float):
        raise TypeError
    return kind(str(data))


# A subclass comes before its base.
SCALARS: dict[type, Scalar] = {
    datetime: Scalar(_dump_datetime, _load_datetime),
    date: Scalar(date.isoformat, lambda kind, text: kind.fromisoformat(text)),
    time: Scalar(time.isoformat, lambda kind, text: kind.fromisoformat(_for_python(text))),
    timedelta: Scalar(timedelta.total_seconds, lambda kind, seconds: kind(seconds=seconds)),
    UUID: Scalar(str, lambda kind, text: kind(text)),
    Decimal: Scalar(str, _load_decimal),
    Path: Scalar(str, lambda kind, text: kind(text)),
    PurePath: Scalar(str, lambda kind, text: kind(text)),
    bytes: Scalar(_dump_bytes, _load_bytes),
    bytearray: Scalar(_dump_bytes, _load_bytes),
}


def scalar_of(kind: type) -> Scalar | None:
    return next((scalar for base, scalar in SCALARS.items() if issubclass(kind, base)), None)

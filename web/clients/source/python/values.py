"""Encodes data and results. A form can never change, since idempotency keys compare bytes."""

from __future__ import annotations

import dataclasses
import enum
import json
import math
import uuid
from collections import deque
from collections.abc import Iterator
from datetime import date
from functools import partial
from typing import Any, NamedTuple


class _Content(NamedTuple):
    """An encoded input or output."""

    body: bytes
    media_type: str


def _encode(value: object) -> _Content:
    if value is None:
        return _Content(b"", "application/octet-stream")
    if isinstance(value, (bytes, bytearray, memoryview)):
        return _Content(bytes(value), "application/octet-stream")
    if isinstance(value, str):
        return _Content(value.encode(), "text/plain; charset=utf-8")
    return _Content(_data_to_json(value).encode(), "application/json")


def _convert_value(value: Any) -> object:
    """Return what to encode in place of a value that json refuses."""
    import decimal  # these two are slow to import
    import pathlib

    cls = type(value)
    if _is_secret(value):  # first, since a secret also has a serializer
        raise TypeError(f"a {cls.__name__} would be masked, or stored in the clear; send a reference, or its value")
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, (uuid.UUID, decimal.Decimal, pathlib.PurePath)):
        return str(value)
    if isinstance(value, (set, frozenset)):
        return sorted(value, key=_data_to_json)  # its own order differs between processes

    if hasattr(cls, "__pydantic_serializer__") or (hasattr(cls, "__fields__") and hasattr(cls, "parse_raw")):
        return _dump_model(value)
    if dataclasses.is_dataclass(cls):
        return {member.name: getattr(value, member.name) for member in dataclasses.fields(cls)}
    raise TypeError(f"Object of type {cls.__name__} is not JSON serializable")


def _is_secret(value: object) -> bool:
    return hasattr(type(value), "get_secret_value")


def _dump_model(model: Any) -> object:
    """Return the members of a pydantic model or dataclass, in a form that the model can validate."""
    cls = type(model)
    try:
        if not hasattr(cls, "__pydantic_serializer__"):  # pydantic 1
            members = model.dict(by_alias=True)
            return members.get("__root__", members)

        dump = partial(cls.__pydantic_serializer__.to_python, model, by_alias=True, round_trip=True)
        original = dump(warnings=False)
    except TypeError as error:
        if "unhashable" not in str(error):  # pydantic puts each member's dict into a set
            raise
        raise TypeError(f"{cls.__name__} has a set of models, which pydantic cannot dump; use a list") from error

    # The JSON form would mask secrets, have null for NaN, and exhaust iterators.
    for part in _nested_values(original):
        if _is_secret(part) or (isinstance(part, float) and not math.isfinite(part)):
            return part  # which the encoder refuses
        if isinstance(part, Iterator):
            raise TypeError(f"{cls.__name__} has an iterator, which can be read only once; use a list")
    return _sort_sets(dump(mode="json"), original)


def _nested_values(value: object) -> Iterator[object]:
    """Yield a value and all that it contains, including keys."""
    stack = [value]
    while stack:
        value = stack.pop()
        yield value
        if isinstance(value, enum.Enum):
            stack.append(value.value)
        elif isinstance(value, dict):
            stack += [*value, *value.values()]
        elif isinstance(value, (list, tuple, set, frozenset, deque)):
            stack += value


def _sort_sets(dumped: Any, original: Any) -> object:
    """Sort the sets in pydantic's JSON form of a value. original is its Python form, which still has sets."""
    if isinstance(original, enum.Enum):
        original = original.value

    if isinstance(dumped, dict) and isinstance(original, dict):
        # Keys that were not strings match only by position. A model's serializer may add or move the others.
        by_position = dict(zip(dumped, original.values())) if len(dumped) == len(original) else {}
        originals = {**by_position, **original}
        return {key: _sort_sets(member, originals.get(key)) for key, member in dumped.items()}
    if not isinstance(dumped, list):
        return dumped

    if isinstance(original, (set, frozenset)):
        if any(isinstance(part, frozenset) for part in _nested_values(list(original))):
            return original  # the forms differ in order, so the inner sets cannot be found in dumped
        return sorted(dumped, key=_data_to_json)
    if isinstance(original, (list, tuple, deque)) and len(dumped) == len(original):
        return list(map(_sort_sets, dumped, original))
    return dumped


_data_to_json = json.JSONEncoder(separators=(",", ":"), allow_nan=False, default=_convert_value).encode

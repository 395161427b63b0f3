"""Encodes data and results. A form can never change, since idempotency keys compare bytes."""

from __future__ import annotations

import contextvars
import copy
import dataclasses
import enum
import json
import math
import uuid
from collections import deque
from collections.abc import Iterable, Iterator
from datetime import date, datetime
from functools import lru_cache, partial
from typing import Any, NamedTuple

from .rows import _is_row, _prepare_row

# Values of these types contain nothing, and are never refused.
_PLAIN_TYPES = frozenset((str, int, bool, type(None), uuid.UUID, date, datetime))

# Refusing a result would fail a job whose work is done.
_is_encoding_result = contextvars.ContextVar("workmanager.is_encoding_result", default=False)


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
        names = [member.name for member in dataclasses.fields(cls)]
        prepared = _prepare_row(value, names, _is_encoding_result.get()) if _is_row(value) else value
        return {name: getattr(value, name) for name in names} if prepared is value else prepared
    raise TypeError(f"Object of type {cls.__name__} is not JSON serializable")


def _is_secret(value: object) -> bool:
    return hasattr(type(value), "get_secret_value")


def _dump_model(model: Any) -> object:
    """Return the members of a pydantic model or dataclass, in a form that the model can validate."""
    prepared = _prepare_models(model)
    if prepared is not model:
        return prepared  # which the encoder converts in turn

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


def _prepare_models(root: object) -> object:
    """Load or refuse the fields that a reader would not get, of a model and of all models in it.

    Return the model, or a copy in which rows are replaced.
    """
    stack, seen = [root], set()  # a serializer may hide a cycle
    rows: dict[int, object] = {}  # what to encode, by the row's id
    is_changed = False
    while stack:
        value: Any = stack.pop()
        cls: Any = type(value)
        if cls in _PLAIN_TYPES or cls is float or id(value) in seen:
            continue
        seen.add(id(value))

        names = _dumped_fields(cls)
        if names is None:
            stack += _members(value)
            continue

        if _is_row(value):
            rows[id(value)] = _prepare_row(value, names, _is_encoding_result.get())
            is_changed |= rows[id(value)] is not value

        fields = vars(value) if hasattr(value, "__dict__") else {name: getattr(value, name, None) for name in names}
        stack += map(fields.get, names)
        stack.append(getattr(value, "__pydantic_extra__", None))

        if _one_way_fields(cls) and not _is_encoding_result.get():  # a result is often meant for another reader
            _read_back(value)

    return copy.deepcopy(root, memo=rows) if is_changed else root


@lru_cache(maxsize=1024)
def _dumped_fields(cls: Any) -> frozenset[str] | None:
    """Return the names of the fields that pydantic dumps for a class, or None if it is no model or dataclass."""
    for attribute in "__pydantic_fields__", "model_fields", "__fields__", "__dataclass_fields__":
        if isinstance(fields := getattr(cls, attribute, None), dict):
            infos = {name: getattr(member, "field_info", member) for name, member in fields.items()}  # pydantic 1
            return frozenset(name for name, info in infos.items() if getattr(info, "exclude", None) is not True)
    return None


@lru_cache(maxsize=1024)
def _one_way_fields(cls: Any) -> dict[tuple[type, str], str]:
    """Return, by class and problem, the fields at any depth of a model that are not read from where they are dumped."""
    found = {}
    for node in _nested_values(getattr(cls, "__pydantic_core_schema__", None)):
        if not isinstance(node, dict) or not isinstance(node.get("cls"), type) or node.get("root_model"):
            continue

        schema = node
        while schema and schema.get("type") not in ("model-fields", "dataclass-args", "typed-dict"):
            schema = schema.get("schema", {})
        fields = schema.get("fields", {})
        if isinstance(fields, list):  # of a dataclass
            fields = {member["name"]: member for member in fields}

        dumped = {name: member for name, member in fields.items() if not member.get("serialization_exclude")}
        keys = [member.get("serialization_alias", name) for name, member in dumped.items()]
        for (name, member), key in zip(dumped.items(), keys):
            paths = _input_paths(name, member.get("validation_alias"), node.get("config", {}))
            first_match = next((path for path in paths if path[0] in keys), None)
            if first_match != [key] or keys.count(key) > 1:
                problem = f"sends {name} as {key!r}, but does not read it back; give the field one alias for both"
                found[node["cls"], problem] = name
    return found


def _input_paths(name: str, alias: Any, config: dict[str, Any]) -> list[list[Any]]:
    """Return where pydantic looks for a field, in order. alias is a key, a path or a list of paths."""
    if not alias or not config.get("validate_by_alias", True):
        return [[name]]

    path = [alias] if isinstance(alias, str) else alias
    paths: list[Any] = path if isinstance(path[0], list) else [path]
    return [*paths, [name]] if config.get("validate_by_name") or config.get("populate_by_name") else paths


def _read_back(model: Any) -> None:
    """Raise TypeError if a model loses a one-way field. It may lose none, given their defaults and its validators."""
    cls: Any = type(model)
    try:
        text = cls.__pydantic_serializer__.to_json(model, by_alias=True, round_trip=True, warnings=False)
        read = cls.__pydantic_validator__.validate_json(text)
        if read == model:
            return
    except Exception:  # the model refuses its own form, so its handler either fails or reads it in another way
        return

    def values_of(name: str, source: object) -> list[object]:
        dumped = cls.__pydantic_serializer__.to_python(source, by_alias=False, round_trip=True, warnings=False)
        return [part[name] for part in _nested_values(dumped) if isinstance(part, dict) and name in part]

    suspects = _one_way_fields(cls)
    lost = [suspect for suspect, name in suspects.items() if values_of(name, read) != values_of(name, model)]
    owner, problem = next(iter(lost or suspects))
    raise TypeError(f"{owner.__name__} {problem}")


def _nested_values(value: object) -> Iterator[object]:
    """Yield a value and all that it contains, except those of _PLAIN_TYPES."""
    stack = [value]
    while stack:
        value = stack.pop()
        if type(value) not in _PLAIN_TYPES:
            yield value
            stack += _members(value)


def _members(value: object) -> Iterable[object]:
    """Return what a collection or an Enum contains, including keys."""
    if isinstance(value, enum.Enum):
        return [value.value]
    if isinstance(value, dict):
        return [*value, *value.values()]
    return value if isinstance(value, (list, tuple, set, frozenset, deque)) else ()


def _sort_sets(dumped: Any, original: Any) -> object:
    """Sort the sets in pydantic's JSON form of a value. original is its Python form, which still has sets.

    A field of pydantic's type Json is text in both forms, so its sets stay unsorted.
    """
    if not isinstance(dumped, (dict, list)):
        return dumped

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

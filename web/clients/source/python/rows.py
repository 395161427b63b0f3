"""Prepares a row of SQLAlchemy for encoding: loads its expired fields, but never a deferred one."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection
from typing import Any


def _is_row(value: object) -> bool:
    return hasattr(value, "_sa_instance_state")


def _prepare_row(row: Any, names: Collection[str], is_result: bool) -> object:
    """Load the named fields, and return the row or what a result has in its place. A submit needs them all."""
    state, cls = row._sa_instance_state, type(row)
    missing = _missing_fields(row, names)
    if not missing:
        return row

    try:
        _load_fields(row, names)
    except Exception as error:  # such as for a closed session
        if is_result and state.has_identity:
            return state.identity[0] if len(state.identity) == 1 else list(state.identity)
        raise TypeError(f"{cls.__name__} cannot load {', '.join(missing)}; refresh the row, or send its ID") from error

    deferred = [name for name in _missing_fields(row, names) if _is_deferred(state, name)]
    if deferred and not is_result:  # the handler would read their defaults
        raise TypeError(f"{cls.__name__} was loaded without {', '.join(deferred)}; send its ID, or a dict")
    if deferred and dataclasses.is_dataclass(cls):  # a dump would load them; that of a model omits them
        return {field.name: getattr(row, field.name) for field in dataclasses.fields(cls) if field.name not in deferred}
    return row


def _missing_fields(row: Any, names: Collection[str]) -> list[str]:
    return sorted(name for name in names if name not in vars(row))


def _is_deferred(state: Any, name: str) -> bool:
    """Report whether a query or the mapping has left a missing column out. An expiry erases the query's marks."""
    column = state.mapper.column_attrs.get(name)
    return state.has_identity and column is not None and (column.deferred or name in state.callables)


def _load_fields(row: Any, names: Collection[str]) -> None:
    """Load the fields that are not deferred. Reading an expired one would load all columns."""
    state = row._sa_instance_state
    session = state.session if state.has_identity else None
    if session and state.expired:
        _reload_row(session, row)

    wanted = [name for name in _missing_fields(row, names) if not _is_deferred(state, name)]
    expired = [name for name in wanted if name in state.expired_attributes]
    if session and expired:
        _flush_changes(session)
        session.refresh(row, expired)

    for name in wanted:  # a dataclass's relationships, and the fields that raise without a session
        getattr(row, name)


def _reload_row(session: Any, row: Any) -> None:
    """Load a row that has expired as a whole, with the options of its query, such as defer."""
    state = row._sa_instance_state
    _flush_changes(session)

    if state.modified:  # a refresh would discard the change, while a query loads only the missing fields
        if state.load_options:
            key = [column == value for column, value in zip(state.mapper.primary_key, state.identity)]
            query = session._query_cls(state.mapper, session)._with_current_path(state.load_path.parent)
            query.options(*state.load_options).filter(*key).all()
    elif state.expired:
        session.refresh(row)


def _flush_changes(session: Any) -> None:
    """Autoflush, as a load does. That loads all columns of each expired row that it writes, so reload those."""
    if not session.autoflush or session._flushing:
        return

    expired = [row for row in session.dirty if row._sa_instance_state.expired]
    assigned = [row._sa_instance_state.mapper.column_attrs.keys() & vars(row).keys() for row in expired]
    session.flush()

    for row, names in zip(expired, assigned):
        session.refresh(row)
        if deferred := _missing_fields(row, names):
            session.refresh(row, deferred)

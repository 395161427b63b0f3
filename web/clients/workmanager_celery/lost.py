"""Ends the results of the tasks whose jobs a node has failed because their workers were lost."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection


def watch(kinds: Callable[[], Collection[str]], stop: threading.Event) -> None:
    """Start a thread that looks for such jobs of the given kinds until stop is set."""

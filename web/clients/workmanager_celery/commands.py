"""The remote control commands whose handlers differ from Celery's. They run on Celery's loop."""

from __future__ import annotations

from functools import partial
from typing import Any

from . import internals, settings

# These would change what workmanager decides for a handler process.
_FIXED_IN_HANDLER_PROCESS = "add_consumer", "cancel_consumer", "pool_grow", "pool_shrink", "autoscale", "shutdown"


def handlers(controller: internals.Controller, is_handler_process: bool) -> dict[str, internals.Command]:
    """Return the handlers by command. Each takes the state of Celery's mailbox and the command's arguments."""
    overrides: dict[str, internals.Command] = {
        # The sender or the task's own worker stores REVOKED. Celery's handler would store it over a success.
        "revoke": partial(internals.revoke_in_memory, "revoke"),
        "terminate": partial(internals.revoke_in_memory, "terminate"),
        # Celery's handlers reply first and act later, when an error would end the loop.
        "add_consumer": partial(_add_consumer, controller),
        "cancel_consumer": partial(_cancel_consumer, controller),
    }
    if is_handler_process:
        overrides.update(dict.fromkeys(_FIXED_IN_HANDLER_PROCESS, _refuse))
    return overrides


def _add_consumer(
    controller: internals.Controller,
    state: Any,
    queue: str,
    exchange: str | None = None,
    exchange_type: str | None = None,
    routing_key: str | None = None,
    **options: Any,
) -> dict[str, str]:
    known = controller.app.amqp.queues.get(queue)
    exchange_type = "fanout" if known and settings.is_broadcast(known) else exchange_type or "direct"
    if exchange_type not in ("direct", "topic"):
        return {"error": f"workmanager does not support the {exchange_type} exchange of {queue}; use direct or topic"}
    if len({queue, *controller.active_queues()}) > settings.MAX_QUEUES:
        return {"error": f"workmanager allows a worker at most {settings.MAX_QUEUES} queues; cancel one first"}
    controller.add_queue(queue, exchange, exchange_type, routing_key, **options)
    return {"ok": f"add consumer {queue}"}


def _cancel_consumer(controller: internals.Controller, state: Any, queue: str, **_: Any) -> dict[str, str]:
    controller.cancel_queue(queue)
    return {"ok": f"no longer consuming from {queue}"}


def _refuse(state: Any, **_: Any) -> dict[str, str]:
    return {"error": "workmanager starts and stops this worker, and sets its queues and its size"}

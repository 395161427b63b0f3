"""The settings of Celery that a worker refuses, or warns about, when it starts.

Only a setting that would lose a task, reverse priorities or hang is refused.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from celery.app import backends
from celery.app.base import Celery
from celery.app.task import Task
from celery.backends.rpc import RPCBackend
from kombu.entity import Queue

if TYPE_CHECKING:
    from .internals import Controller

MAX_QUEUES = 63  # a lease request names up to 64 kinds, and one is that of the revocations

# Attributes of kombu.Queue, and RabbitMQ's queue arguments, that make a broker remove or reroute messages.
_IGNORED_ATTRIBUTES = ("expires", "message_ttl", "max_length", "max_length_bytes")
_IGNORED_ARGUMENTS = ("x-expires", "x-message-ttl", "x-max-length", "x-max-length-bytes", "x-dead-letter-exchange")


def refusals(controller: Controller) -> list[str]:
    """Return a message for each reason why the worker must not start."""
    app = controller.app
    queues = controller.queues()
    messages = []
    if _has_rpc_results(app):
        messages.append(
            "workmanager does not support the result backend rpc://, which sends results through the broker; "
            "set result_backend to a database or Redis"
        )
    if "priority_steps" in (app.conf.broker_transport_options or {}) and any(map(max_priority, queues.values())):
        messages.append(
            "workmanager runs the largest priority first if a queue has a maximum, as with task_queue_max_priority, "
            "but Redis's priority_steps means the smallest; remove the maximum to keep Redis's order, or priority_steps"
        )
    if app.conf.task_protocol == 1:
        messages.append("workmanager does not support task_protocol=1; remove the setting, to use protocol 2")
    broadcasts = [queue.alias or name for name, queue in queues.items() if is_broadcast(queue)]
    if broadcasts:
        messages.append(
            f"workmanager does not support broadcast queues ({_join(broadcasts)}), since a job runs on one worker; "
            "give each worker a queue of its own, and send the task to each"
        )
    customized = [name for name, task in app.tasks.items() if task.Strategy != Task.Strategy]
    if customized:
        messages.append(
            f"workmanager does not support tasks with a custom Strategy ({_join(customized)}), "
            "since Celery gets no more tasks than it can run; use an ordinary task, and pass it a batch as a list"
        )
    if len(queues) > MAX_QUEUES:
        messages.append(
            f"workmanager allows a worker at most {MAX_QUEUES} queues, and this one has {len(queues)}; "
            "divide them among several workers with -Q"
        )
    return messages


def warnings(controller: Controller) -> list[str]:
    """Return a message for each setting that has no effect, or a different one than on other brokers."""
    app = controller.app
    messages = []
    if (app.conf.broker_transport_options or {}).get("queue_order_strategy") == "priority":
        messages.append(
            "workmanager ignores queue_order_strategy, so the worker's queues take turns; "
            "use task priorities, or a worker for each queue"
        )
    limited = [name for name, task in app.tasks.items() if task.rate_limit]
    if limited and not app.conf.worker_disable_rate_limits:
        messages.append(
            f"a task that waits for its rate_limit holds one of the worker's slots ({_join(limited)}); "
            "route it to a queue of its own, and use 'workmanager queue limit --kind celery.QUEUE --rate COUNT/PERIOD'"
        )
    ignored = [
        f"{option} of {name}" for name, queue in controller.queues().items() for option in _ignored_options(queue)
    ]
    if ignored:
        messages.append(
            f"workmanager ignores a queue's TTL, maximum length and dead-letter exchange ({_join(ignored)}); "
            "use the task option expires, and 'workmanager job ls --state failed'"
        )
    return messages


def backend_class(app: Celery) -> object:
    """Return the class of the result backend, or its factory. Unlike app.backend, this never connects."""
    return backends.by_url(app.backend_cls or app.conf.result_backend, app.loader)[0]


def _has_rpc_results(app: Celery) -> bool:
    cls = backend_class(app)
    return isinstance(cls, type) and issubclass(cls, RPCBackend)


def max_priority(queue: Any) -> int | None:
    return int(queue.max_priority or (queue.queue_arguments or {}).get("x-max-priority") or 0) or None


def is_broadcast(queue: Queue) -> bool:
    exchanges = [queue.exchange, *(binding.exchange for binding in queue.bindings)]
    return any(exchange is not None and exchange.type == "fanout" for exchange in exchanges)


def _ignored_options(queue: Any) -> list[str]:  # mypy cannot see the attributes that Queue sets from a table
    attributes = [name for name in _IGNORED_ATTRIBUTES if getattr(queue, name) is not None]
    arguments = [name for name in _IGNORED_ARGUMENTS if name in (queue.queue_arguments or {})]
    return attributes + arguments


def _join(names: list[str], limit: int = 5) -> str:
    listed = ", ".join(sorted(names)[:limit])
    return listed if len(names) <= limit else f"{listed} and {len(names) - limit} more"

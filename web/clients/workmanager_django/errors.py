"""How a task's exceptions are stored in its job.

A node keeps a message for each attempt, and the stderr of the latest. The worker raises a wrapper whose
message has the exception's class path, and whose cause puts the exception's traceback into stderr.
"""

import pkgutil
import re
import traceback
from collections.abc import Sequence

import workmanager

from . import compat, private

_WRAPPER_MESSAGE = re.compile(r"(?:TaskFailed: )?(?P<path>[\w.<>]+\.\w+):")
_MAX_HINTED_MESSAGE = 200  # in characters; the client and the node cut off the end of a long message
_CAUSE_SEPARATOR = "\nThe above exception was the direct cause of the following exception:\n"


class TaskError(compat.TaskError):
    """Unlike Django's, it resolves nested exception classes, such as a model's DoesNotExist."""

    @property
    def exception_class(self) -> type[BaseException]:
        found = pkgutil.resolve_name(self.exception_class_path)
        if isinstance(found, type) and issubclass(found, BaseException):
            return found
        raise ValueError(f"{self.exception_class_path!r} is not an exception class")


class TaskFailed(private.Described):
    """Wraps an exception after which the job's retries apply."""


def describe(error: BaseException) -> TaskError:
    """Return Django's record of an exception."""
    return TaskError(exception_class_path=_class_path(error), traceback="".join(traceback.format_exception(error)))


def wrap(error: BaseException, *, permanent: bool, hint: str = "") -> Exception:
    """Return the exception that a handler raises from error. Its message ends with hint, or the innermost cause."""
    text = str(traceback.TracebackException(type(error), error, None))  # tolerates a faulty __str__
    first_line = text.partition("\n")[0]
    message = private.append_cause(f"{_class_path(error)}: {first_line[:1000]}", error)
    if hint:
        message = f"{message[:_MAX_HINTED_MESSAGE]} ({hint})"
    if permanent or isinstance(error, workmanager.Permanent):
        return workmanager.Permanent(message)
    if isinstance(error, workmanager.Retry):
        return workmanager.Retry(message, error.after)
    return TaskFailed(message)


def parse(messages: Sequence[str], stderr: str) -> list[TaskError]:
    """Return the errors of a job, given its messages with the oldest first."""
    trace = stderr.rpartition(_CAUSE_SEPARATOR)[0]  # under --handlers, it begins with what the task has printed
    errors = []
    for message in reversed(messages):
        if match := _WRAPPER_MESSAGE.match(message):
            summary = message[match.start("path") :]
            errors.append(TaskError(exception_class_path=match["path"], traceback=trace or summary))
            trace = ""
        else:  # such as a timeout or a lost worker
            errors.append(TaskError(exception_class_path="workmanager.JobFailed", traceback=message))
    return errors[::-1]


def _class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"

from argparse import ArgumentParser
from typing import Any

import workmanager
from django.conf import settings
from django.core.management.base import BaseCommand, CommandError

from workmanager_django import schedules
from workmanager_django.backend import Backend, queue_of
from workmanager_django.compat import task_backends

_ERRORS = (schedules.InvalidSchedule, OSError, ValueError, workmanager.Error)


class Command(BaseCommand):
    help = "Sets the schedules of the setting WORKMANAGER_SCHEDULES."

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--prune", action="store_true", help="remove the schedules that this command set and are no longer declared"
        )

    def handle(self, *args: Any, **options: Any) -> None:
        self._verbosity = options["verbosity"]
        if options["prune"] and not hasattr(settings, "WORKMANAGER_SCHEDULES"):  # it may be misspelt
            raise CommandError("--prune needs the setting WORKMANAGER_SCHEDULES; set it to {} to remove all schedules")
        try:
            entries = [schedules.parse_entry(name, members) for name, members in schedules.read_setting().items()]
            _refuse_foreign_names(entries)
            for entry in entries:
                entry.apply(entry.backend.client)
                self._print(f"set {entry.name}")
        except _ERRORS as error:
            raise CommandError(f"{error} (nothing was pruned)" if options["prune"] else error) from error
        if options["prune"]:
            try:
                self._prune({entry.name for entry in entries})
            except _ERRORS as error:
                raise CommandError(error) from error

    def _prune(self, declared: set[str]) -> None:
        backends = _list_backends()
        kept: dict[str, str] = {}  # the queues of other projects' schedules, by name
        for client in dict.fromkeys(backend.client for backend in backends):
            aliases = [backend for backend in backends if backend.client is client]
            for schedule in client.schedules():
                name, queue_name = schedule["name"], queue_of(schedule["kind"])
                if name in declared or not schedules.is_from_settings(schedule):
                    continue
                if any(alias.accepts_queue(queue_name) for alias in aliases):
                    _remove_schedule(client, name)
                    kept.pop(name, None)  # two clients may have the same nodes and token
                    self._print(f"removed {name}")
                else:
                    kept[name] = queue_name
        for name, queue_name in kept.items():
            self._print(f"kept {name}: queue {queue_name} is not in QUEUES")

    def _print(self, line: str) -> None:
        if self._verbosity:
            self.stdout.write(line)


def _list_backends() -> list[Backend]:
    return [backend for backend in task_backends.all() if isinstance(backend, Backend)]


def _refuse_foreign_names(entries: list[schedules.Entry]) -> None:
    """Raise InvalidSchedule if an entry would replace a schedule that is not this project's."""
    backends = _list_backends()
    for client in dict.fromkeys(entry.backend.client for entry in entries):
        names = {entry.name for entry in entries if entry.backend.client is client}
        for schedule in client.schedules():
            name, queue_name = schedule["name"], queue_of(schedule["kind"])
            if name not in names:
                continue
            if not schedules.is_from_settings(schedule):
                reason = "it was not set by this command"
            elif not any(backend.accepts_queue(queue_name) for backend in backends):
                reason = f"its queue {queue_name} is not in QUEUES"
            else:
                continue
            hint = f"choose another name, or first run: workmanager schedule rm {name}"
            raise schedules.InvalidSchedule(name, f"cannot replace the existing schedule, because {reason}; {hint}")


def _remove_schedule(client: workmanager.Client, name: str) -> None:
    try:
        client.remove_schedule(name)
    except workmanager.Error as error:
        if error.code != "not_found":  # a concurrent deploy may have removed it
            raise CommandError(f"cannot remove the schedule {name}: {error}") from error

"""How groups and chords are sent. Nothing here imports workmanager_celery before Celery does."""

from __future__ import annotations

import contextlib
import gc
import os
import subprocess
import sys
import threading
import unittest
import uuid
import weakref
from collections.abc import Iterator
from typing import Any
from unittest import mock

import support
import workmanager
from celery import Celery, Signature, _state, chord, group, signals
from kombu.exceptions import OperationalError

client = workmanager.Client()
app = support.make_app("test_groups", result_backend="cache+memory://")


@app.task(name="nothing")
def nothing(*_: object) -> None:
    pass


class Groups(unittest.TestCase):
    def setUp(self) -> None:
        self.queue = uuid.uuid4().hex
        self.submit = self.spy("submit")
        self.submit_many = self.spy("submit_many")

    def spy(self, name: str) -> Any:
        original = getattr(workmanager.Client, name)
        patch = mock.patch.object(workmanager.Client, name, autospec=True, side_effect=original)
        self.addCleanup(patch.stop)
        return patch.start()

    def task(self, number: int, *args: object) -> Signature:
        return nothing.si(*args).set(task_id=str(number), queue=self.queue)

    def tasks(self, *bounds: int) -> Iterator[Signature]:
        return (self.task(number) for number in range(*bounds))

    def stored(self) -> list[int]:
        return [int(job["name"].split()[0]) for job in client.jobs(kind="celery." + self.queue)]

    def check_stored(self, count: int, singly: int = 0) -> None:
        self.assertEqual(self.stored(), list(range(count)))
        self.assertEqual(self.submit.call_count, singly)

    def run_in_new_process(self, method: str, prelude: str = "") -> None:
        code = f"{prelude}\nimport unittest\nunittest.main('test_groups', 'Groups.{method}')"
        result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=300)
        self.assertEqual(result.returncode, 0, result.stderr)

    def first_group(self) -> None:
        canvas = group(self.tasks(300))
        self.assertNotIn("workmanager_celery", sys.modules)
        canvas.delay()
        self.check_stored(300)
        self.assertLess(self.submit_many.call_count, 150)

    def test_first_group_of_a_process_is_batched(self) -> None:
        self.run_in_new_process("first_group")

    def group_with_other_internals(self) -> None:
        original = group._apply_tasks
        with mock.patch.object(group, "_apply_tasks", lambda *args, **options: original(*args, **options)):
            group(self.tasks(5)).delay()
        self.check_stored(5, singly=5)

    def test_other_internals_send_singly(self) -> None:
        self.run_in_new_process("group_with_other_internals")

    def test_every_canvas_is_batched_in_order(self) -> None:
        for name, canvas in {
            "list": lambda: group(list(self.tasks(5))),
            "chord": lambda: chord(self.tasks(5), self.task(99)),
            "chains": lambda: group(self.task(n) | self.task(n + 90) for n in range(5)),
            "nested": lambda: group(self.task(0), chord(self.tasks(1, 3), self.task(99)), group(self.tasks(3, 5))),
            "large member": lambda: group(self.task(n, "x" * 2**20 * (n == 2)) for n in range(5)),
        }.items():
            with self.subTest(name):
                self.queue = uuid.uuid4().hex
                canvas().delay()
                self.check_stored(5)

    def test_delay_in_the_generator_is_synchronous(self) -> None:
        def members() -> Iterator[Signature]:
            yield from self.tasks(5)
            self.task(99).apply_async(producer=producer)
            self.assertEqual(self.stored(), [0, 1, 2, 99])  # Celery reads two tasks ahead

        with app.producer_or_acquire() as producer:
            group(members()).apply_async(producer=producer)
        self.assertEqual(self.stored(), [0, 1, 2, 99, 3, 4])

    def test_forked_child_repeats_no_task(self) -> None:
        def members() -> Iterator[Signature]:
            yield from self.tasks(5)
            if (child := os.fork()) == 0:
                try:
                    self.task(5).delay()
                finally:
                    os._exit(0)
            os.waitpid(child, 0)

        with mock.patch("workmanager_celery.groups._INTERVAL", 600):
            group(members()).delay()
        self.assertCountEqual(self.stored(), range(6))

    def test_blocked_generator_holds_no_task_back(self) -> None:
        def members() -> Iterator[Signature]:
            yield from self.tasks(5)
            support.wait_for(lambda: len(self.stored()) >= 3)

        _state.push_current_task(nothing)
        self.addCleanup(_state.pop_current_task)
        nothing.push_request(called_directly=False)
        self.addCleanup(nothing.pop_request)
        group(members()).delay()
        self.check_stored(5)
        self.assertEqual({call.args[0]._retry_for for call in self.submit_many.call_args_list}, {60})  # a task's client

    def busy_generator(self) -> None:
        def members() -> Iterator[Signature]:
            for task in self.tasks(5000):
                if self.submit_many.called:
                    return
                yield task
            self.fail("nothing was sent")

        self.check_stored(len(group(members()).delay()))

    def test_busy_generator_holds_no_task_back_under_gevent(self) -> None:
        self.run_in_new_process("busy_generator", "from gevent import monkey; monkey.patch_all()")

    def test_exception_sends_the_earlier_tasks(self) -> None:
        def members(error: type[BaseException]) -> Iterator[Signature]:
            yield from self.tasks(5)
            raise error

        for error in ValueError, KeyboardInterrupt:
            self.queue = uuid.uuid4().hex
            self.assertRaises(error, group(members(error)).delay)
            self.check_stored(4)

    def test_nothing_follows_a_failed_request(self) -> None:
        def members() -> Iterator[Signature]:
            yield from self.tasks(5)
            support.wait_for(lambda: self.submit_many.called)
            yield from self.tasks(5, 10)

        self.submit_many.side_effect = workmanager.Unavailable("down")
        with self.assertRaisesRegex(OperationalError, "^workmanager: down$"):
            group(members()).delay()
        support.wait_for(lambda: "workmanager-group" not in [thread.name for thread in threading.enumerate()])
        self.submit_many.assert_called_once()
        self.task(0).delay()
        self.check_stored(1, singly=1)

    def test_thread_keeps_no_object_of_the_caller(self) -> None:
        def send(countdown: int) -> weakref.ref[Signature]:
            canvas = group(self.task(0), self.task(1).set(countdown=countdown))
            with contextlib.suppress(OperationalError):
                canvas.delay()
            return weakref.ref(canvas)

        for name, countdown in {"stored": 0, "refused": 367 * 86400}.items():
            # The mock keeps the thread, like a scheduler that gives it no turn.
            with self.subTest(name), mock.patch.object(threading.Thread, "start", autospec=True) as start:
                reference = send(countdown)
                gc.collect()
                start.assert_called_once()
                self.assertIsNone(reference())

    def test_refusal_of_the_last_task_is_raised(self) -> None:
        with self.assertRaisesRegex(OperationalError, "^workmanager.*366 days"):
            group(*self.tasks(4), self.task(4).set(countdown=367 * 86400)).delay()
        self.check_stored(4)
        self.assertFalse(app.producer_pool._dirty, "the producer was not released")

    def test_receiver_finds_its_task_stored(self) -> None:
        def receiver(**_: object) -> None:
            counts.append(len(self.stored()))

        for signal in signals.after_task_publish, signals.task_sent:
            self.queue = uuid.uuid4().hex
            counts: list[int] = []
            signal.connect(receiver)
            group(self.tasks(3)).delay()
            signal.disconnect(receiver)
            self.assertEqual(counts, [1, 2, 3])

    def test_other_broker_is_unaffected(self) -> None:
        self.task(0).delay()
        other = Celery(broker="memory://", set_as_current=False)
        group([other.signature("other")] * 3, app=other).delay()
        with other.connection_for_read() as connection:
            self.assertEqual(connection.SimpleQueue("celery").qsize(), 3)

"""Checks enqueue with a real node: transactions, IDs, headers, hidden functions and the system checks."""

import contextlib
import json
import random
import socket
import subprocess
import sys
import threading
import uuid
from datetime import datetime, timedelta
from unittest import mock

import workmanager
from asgiref.sync import async_to_sync
from django.conf import settings
from django.core import checks
from django.db import transaction
from django.test import SimpleTestCase, TransactionTestCase, override_settings
from workmanager_django import Backend, ids
from workmanager_django.compat import InvalidTask, InvalidTaskBackend, task_backends, task_enqueued

from . import enqueue_tasks as tasks

TIMEOUT = 60


def configure(queues=(), **options):
    """Return settings in which the alias "any" has other options."""
    params = settings.TASKS["any"]
    params = {**params, "QUEUES": queues, "OPTIONS": {**params["OPTIONS"], **options}}
    return override_settings(TASKS={**settings.TASKS, "any": params})


class QueueTestCase(TransactionTestCase):
    """Gives each test a queue of its own, in an alias with enqueue_on_commit."""

    def setUp(self):
        self.enterContext(configure(enqueue_on_commit=True))
        self.node = task_backends["any"].client
        self.queue = uuid.uuid4().hex
        self.identify = self.route(tasks.identify)
        self.signalled = []
        task_enqueued.connect(self.record_signal)
        self.addCleanup(task_enqueued.disconnect, self.record_signal)
        ids._scopes.clear()

    def record_signal(self, task_result, **_):
        self.signalled.append(task_result.id)

    def route(self, task):
        return task.using(backend="any", queue_name=self.queue)

    def closed_url(self):
        """Return the URL of a port that refuses connections."""
        closed = self.enterContext(socket.socket())
        closed.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{closed.getsockname()[1]}"

    def submitted(self):
        return [job["id"] for job in self.node.jobs(kind=f"django.{self.queue}")]

    def lease(self):
        """Return the attempt of the queue's next job."""
        attempts = []
        stop = threading.Event()

        def handle(attempt):
            attempts.append(attempt)
            stop.set()

        self.node.work(f"django.{self.queue}", handle, stop=stop, signals=False)
        return attempts[0]

    def run_worker(self, *results):
        """Return the return values of results."""
        script = (
            "import shop.enqueue_tasks; from django.core.management import call_command; "
            f"call_command('workmanager_worker', {self.queue!r}, backend='any')"
        )
        with subprocess.Popen([sys.executable, "-m", "django", "shell", "-v", "0", "-c", script]) as worker:
            try:
                for result in results:
                    self.node.wait(result.id, TIMEOUT)
                    result.refresh()
            finally:
                worker.terminate()
        return [result.return_value for result in results]


class CommitTests(QueueTestCase):
    def test_caller_signal_and_worker_see_one_id(self):
        with transaction.atomic():
            result = self.identify.enqueue()
            job_id = result.id
            self.assertEqual((self.submitted(), self.signalled), ([], []))
        self.assertEqual((self.submitted(), self.signalled, result.id), ([job_id], [job_id], job_id))
        self.assertEqual(self.run_worker(result), [job_id])

    def test_id_is_known_for_any_key(self):
        generator = random.Random(1)
        keys = []
        for _ in range(5):
            digits = str(uuid.UUID(int=generator.getrandbits(128)))
            timed = f"{digits[:14]}7{digits[15:]}"
            keys += [digits, timed.upper(), "ffffffff-ffff" + timed[13:] + "/640", "g" + timed[1:]]
            keys += [timed + end for end in ("", "/", "/63", "/064", "/+1", "-1", f"/{2**32 - 1}", f"/{2**32}")]
            keys += [f'"{timed}"', "".join(chr(generator.randint(33, 126)) for _ in range(255))]
        with transaction.atomic():
            predicted = [self.identify.using(key=key).enqueue(key).id for key in keys]
        self.assertEqual(dict(zip(keys, self.signalled, strict=True)), dict(zip(keys, predicted, strict=True)))

    def test_rollback_submits_nothing(self):
        with transaction.atomic():
            kept = self.identify.enqueue()
            with contextlib.suppress(KeyError), transaction.atomic():
                self.identify.enqueue()
                raise KeyError
        with transaction.atomic():
            self.identify.enqueue()
            transaction.set_rollback(True)
        self.assertEqual((self.submitted(), self.signalled), ([kept.id], [kept.id]))

    def test_aenqueue_waits_for_the_commit(self):
        with transaction.atomic():
            result = async_to_sync(self.identify.aenqueue)()
            self.assertEqual(self.submitted(), [])
        self.assertEqual(self.submitted(), [result.id])

    def test_default_submits_at_once(self):
        with configure(enqueue_on_commit=False), transaction.atomic():
            result = self.identify.enqueue()
            self.assertEqual(self.submitted(), [result.id])
        self.assertIs(Backend("default", {}).options["enqueue_on_commit"], False)

    def test_call_is_copied_at_once_and_not_sorted(self):
        items = [1]
        with transaction.atomic():
            result = self.identify.enqueue(items, z=1, a=2)
            items.append(2)
            result.args[0].append(3)
        call = json.loads(self.lease().input)
        self.assertEqual((call["args"], list(call["kwargs"])), ([[1]], ["z", "a"]))

    def test_mistakes_raise_before_the_commit(self):
        with transaction.atomic():
            self.assertRaises(TypeError, self.identify.enqueue, datetime.now())
            self.assertRaises(ValueError, self.identify.enqueue, float("nan"))
            self.assertRaises(workmanager.Error, self.identify.using(run_after=timedelta(400)).enqueue)
            with configure(retries=101):
                self.assertRaises(workmanager.Error, self.identify.enqueue)
        self.assertEqual(self.submitted(), [])

    def test_unique_task_gets_its_id_at_the_commit(self):
        with transaction.atomic():
            result = self.identify.using(group=self.queue, unique=True).enqueue()
            self.assertEqual(result.id, "")
        self.assertEqual((self.submitted(), self.signalled), ([result.id], [result.id]))

    def test_failed_submit_is_logged_and_later_callbacks_run(self):
        keyed = self.identify.using(key=self.queue)
        first = keyed.enqueue(1)
        with self.assertLogs("workmanager", "ERROR") as logs, transaction.atomic():
            keyed.enqueue(2)
            last = self.identify.enqueue()
        (record,) = logs.records
        self.assertIn(f"django.{self.queue} task shop.enqueue_tasks.identify is lost", record.getMessage())
        self.assertIsInstance(record.exc_info[1], workmanager.Error)
        self.assertEqual(self.signalled, [first.id, last.id])

    def test_broken_receiver_stops_no_callback(self):
        def fail(**_):
            raise RuntimeError("a broken receiver")

        task_enqueued.connect(fail)
        self.addCleanup(task_enqueued.disconnect, fail)
        with self.assertLogs("django.dispatch", "ERROR"), transaction.atomic():
            expected = [self.identify.enqueue().id for _ in range(2)]
        self.assertCountEqual(self.submitted(), expected)

    def test_outage_raises_only_outside_a_transaction(self):
        self.enterContext(configure(nodes=self.closed_url(), retry_for=0))
        with self.assertLogs("workmanager") as logs:
            self.assertRaises(workmanager.Unavailable, self.identify.enqueue)
            with transaction.atomic():
                result = self.identify.enqueue()
        self.assertEqual([record.levelname for record in logs.records].count("ERROR"), 1)
        self.assertEqual((result.id, self.signalled), ("", []))

    def test_stale_scope_is_corrected(self):
        ids._scopes[self.node] = {"cluster": "another", "owner": ""}
        with mock.patch.object(ids.log, "warning") as warning:
            with transaction.atomic():
                corrected = self.identify.enqueue()
            with transaction.atomic():
                predicted = self.identify.enqueue().id
        self.assertEqual(self.signalled[-2:], [corrected.id, predicted])
        self.assertIn(corrected.id, self.submitted())
        warning.assert_called_once()


class OutageTests(QueueTestCase):
    """The alias "any" has no node, and time passes only in sleep."""

    def setUp(self):
        super().setUp()
        self.enterContext(configure(nodes=self.closed_url(), retry_for=5))
        self.now = 0
        self.enterContext(mock.patch("time.monotonic", lambda: self.now))
        self.enterContext(mock.patch("time.sleep", self.sleep))
        self.logs = self.enterContext(self.assertLogs("workmanager"))

    def sleep(self, seconds):
        self.now += seconds

    def count_lost(self):
        return sum("is lost" in record.getMessage() for record in self.logs.records)

    def test_tasks_of_each_commit_share_one_retry_for(self):
        for commits in 1, 2:
            self.now = 0
            with transaction.atomic():
                for _ in range(10):
                    self.identify.enqueue()
            self.assertTrue(2 < self.now <= 5, self.now)
            self.assertEqual(self.count_lost(), 10 * commits)

    def test_frozen_node_gets_one_request_before_and_one_after_each_commit(self):
        methods = []
        send = workmanager._Node.request

        def send_slowly(node, request, *args):
            methods.append(request.method)
            self.sleep(5)
            return send(node, request, *args)

        self.enterContext(mock.patch.object(workmanager._Node, "request", send_slowly))
        with transaction.atomic():
            self.identify.enqueue()
            transaction.set_rollback(True)
        with transaction.atomic():
            for _ in range(10):
                self.identify.enqueue()
        self.assertEqual((methods, self.count_lost()), (["GET", "GET", "POST"], 10))

    def test_slow_callback_uses_none_of_retry_for(self):
        send = workmanager._Node.request
        (live,) = self.node._transport._nodes

        def recover():
            self.sleep(60)
            self.enterContext(mock.patch.object(workmanager._Node, "request", lambda _, *args: send(live, *args)))

        with mock.patch("random.uniform", max), transaction.atomic():  # the first submit leaves 1.9 s
            self.identify.enqueue()
            transaction.on_commit(recover)
            last = self.identify.enqueue()
        self.assertEqual((self.submitted(), self.count_lost()), ([last.id], 1))

    def test_alias_with_other_nodes_has_its_own_retry_for(self):
        with transaction.atomic():
            with configure(retry_for=0):
                self.identify.enqueue()
            with configure(nodes=settings.TASKS["default"]["OPTIONS"]["nodes"], retry_for=0):
                last = self.identify.enqueue()
        self.assertEqual((self.submitted(), self.count_lost()), ([last.id], 1))


class HeaderTests(QueueTestCase):
    def test_headers_are_those_at_the_time_of_enqueue(self):
        for function in tasks.read_headers, "shop.enqueue_tasks.read_headers":
            for block in contextlib.nullcontext, transaction.atomic:
                with self.subTest(function=function, block=block), override_settings(WORKMANAGER_HEADERS=function):
                    with block(), mock.patch.dict(tasks.request, trace="żółw"):
                        self.identify.enqueue()
                    self.assertEqual(self.lease().headers, {"trace": "żółw"})

    def test_faulty_function_costs_no_task_and_warns_once(self):
        for function in "shop.missing.headers", 7, lambda: 1 / 0, lambda: {"a": 1}, lambda: {"a": "b" * 2048}:
            with override_settings(WORKMANAGER_HEADERS=dict):
                self.identify.enqueue()  # a success enables the warning again
            with self.subTest(function), override_settings(WORKMANAGER_HEADERS=function):
                with self.assertLogs("workmanager") as logs, transaction.atomic():
                    expected = {self.identify.enqueue().id for _ in range(2)}
                self.assertEqual([record.levelname for record in logs.records], ["WARNING"])
                self.assertLess(expected, set(self.submitted()))


class HiddenFunctionTests(QueueTestCase):
    def test_hidden_functions_are_refused(self):
        for hidden in tasks.dry_refund, tasks.dry_charge, tasks.first_notify, tasks.second_notify:
            with self.subTest(hidden.module_path):
                self.assertRaisesMessage(InvalidTask, "__qualname__", self.route(hidden).enqueue)
                self.assertEqual(hidden.call(), "dry run")
        self.assertEqual(self.submitted(), [])

    def test_worker_runs_the_function_that_was_enqueued(self):
        results = [self.route(task).enqueue() for task in (tasks.refund, tasks.real_charge, tasks.dry_ship)]
        self.assertEqual(self.run_worker(*results), ["refunded", "charged", "dry run"])

    def test_hidden_function_has_no_schedule(self):
        entry = {"task": "shop.enqueue_tasks.dry_refund", "cron": "@daily"}
        with override_settings(WORKMANAGER_SCHEDULES={"nightly": entry}):
            self.assertEqual([message.id for message in checks.run_checks()], ["workmanager.E002"])


class OptionCheckTests(QueueTestCase):
    def test_check_fails_only_if_enqueue_fails(self):
        values = [None, True, 0, -1, 3, 3.0, 2.5, 1e3, "3", "3.0", "", "5s", "local", timedelta(seconds=5)]
        for name in "retries", "timeout", "max_backoff", "ack", "retry_for":
            for value in values:
                with self.subTest(name=name, value=value), configure(**{name: value}):
                    messages = [message.msg for message in task_backends["any"].check()]
                    try:
                        self.identify.enqueue()
                    except (TypeError, ValueError, workmanager.Error):
                        self.assertNotEqual(messages, [])
                    else:
                        self.assertEqual(messages, [])


class CheckTests(SimpleTestCase):
    def test_invalid_queue_is_an_error_only_without_a_valid_one(self):
        for queues, expected in [
            (["default", "a b", None], ["workmanager.W003"] * 2),
            (["a b"], ["workmanager.E001"]),
            ([], []),
        ]:
            with self.subTest(queues), configure(queues):
                self.assertEqual([message.id for message in task_backends["any"].check()], expected)

    def test_invalid_function_is_a_warning(self):
        for setting in "WORKMANAGER_HEADERS", "WORKMANAGER_TASK_CONTEXT":
            for value in "shop.missing.function", "shop.enqueue_tasks.request", "word", {}:
                with self.subTest(setting=setting, value=value), override_settings(**{setting: value}):
                    (message,) = checks.run_checks()
                    self.assertEqual(message.id, "workmanager.W004")
                    self.assertIn(setting, message.msg)

    def test_enqueue_on_commit_must_be_a_boolean(self):
        with self.assertRaisesMessage(InvalidTaskBackend, "'false' is not True or False"):
            Backend("default", {"OPTIONS": {"enqueue_on_commit": "false"}})

    def test_old_client_is_named_at_the_import(self):
        for name in "_check_submission", "_HeaderSource", "Attempt":
            script = f"import workmanager; del workmanager.{name}; import workmanager_django"
            stderr = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True).stderr
            needs = f"ImportError: workmanager_django needs version {workmanager.__version__} of workmanager.py"
            self.assertIn(f"{needs}, but {workmanager.__file__} lacks {name}", stderr)

    def test_metadata_is_refused(self):
        self.assertRaises(NotImplementedError, task_backends["any"].save_metadata, str(uuid.uuid4()), {"done": 1})

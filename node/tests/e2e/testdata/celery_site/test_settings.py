"""The settings that a worker refuses or warns about when it starts."""

import subprocess
import sys
import unittest

import support
import workmanager
from celery import Celery
from kombu import Exchange, Queue, binding
from kombu.common import Broadcast
from workmanager_celery import internals, settings

# The worker of the command-line tests has settings that deserve each kind of warning.
app = support.make_app(
    "test_settings",
    task_queues=[Queue("celery", message_ttl=60)],
    broker_transport_options={"queue_order_strategy": "priority"},
    task_annotations={"settings.echo": {"rate_limit": "100/s"}},
)


@app.task(name="settings.echo", shared=False)
def echo(value):
    return value


def do_nothing():
    pass


def many_queues(count):
    return [Queue(f"q{number}") for number in range(count)]


def custom_strategy(self, app, consumer):
    raise AssertionError("the worker has started")


class Settings(unittest.TestCase):
    def init_worker(self, conf=None, task=None, **options):
        """Initialize a worker in this process, without starting it."""
        other = Celery("other", broker="workmanager.celery://", set_as_current=False)
        other.conf.update(conf or {})
        other.task(name="other.task", shared=False, **(task or {}))(do_nothing)
        return other.WorkController(pool="solo", **options)

    def warnings(self, **arguments):
        return settings.warnings(internals.Controller(self.init_worker(**arguments)))

    def assert_refused(self, *texts, **arguments):
        with self.assertRaises(SystemExit, msg=arguments) as caught:
            self.init_worker(**arguments)
        for text in ("workmanager", *texts):
            self.assertIn(text, str(caught.exception))

    def assert_warned(self, *texts, **arguments):
        messages = self.warnings(**arguments)
        self.assertEqual(len(messages), 1, (arguments, messages))
        for text in texts:
            self.assertIn(text, messages[0])

    def test_rpc_results_are_refused(self):
        for backend in ("rpc", "rpc://", "celery.backends.rpc:RPCBackend"):
            self.assert_refused("rpc://", "result_backend", conf={"result_backend": backend})

    def test_broadcast_queues_are_refused(self):
        fanout = Exchange("all", type="fanout")
        for queue in (Broadcast("news"), Queue("news", fanout), Queue("news", bindings=[binding(fanout)])):
            self.assert_refused("broadcast", "news", conf={"task_queues": [queue]})

    def test_protocol_1_is_refused(self):
        self.assert_refused("task_protocol=1", conf={"task_protocol": 1})

    def test_maximum_priority_is_refused_only_beside_priority_steps(self):
        steps = {"broker_transport_options": {"priority_steps": list(range(10))}}
        self.assertEqual(self.warnings(conf=steps), [])

        for maximum in {"task_queue_max_priority": 9}, {"task_queues": [Queue("mail", max_priority=9)]}:
            self.assert_refused("task_queue_max_priority", "priority_steps", conf=maximum | steps)
            self.assertEqual(self.warnings(conf=maximum), [])

    def test_custom_strategy_is_refused(self):
        for strategy in (custom_strategy, "test_settings:custom_strategy"):
            self.assert_refused("Strategy", "other.task", task={"Strategy": strategy})

    def test_more_than_63_queues_are_refused(self):
        self.assert_refused("63", "has 64", "-Q", conf={"task_queues": many_queues(64)})
        self.assert_refused("has 64", conf={"task_queues": many_queues(63), "worker_direct": True})

    def test_all_refusals_are_reported_together(self):
        self.assert_refused("rpc://", "task_protocol", conf={"result_backend": "rpc://", "task_protocol": 1})

    def test_queue_order_by_priority_is_warned_about(self):
        conf = {"broker_transport_options": {"queue_order_strategy": "priority"}}
        self.assert_warned("queue_order_strategy", "take turns", "task priorities", conf=conf)

    def test_rate_limits_are_warned_about(self):
        self.assert_warned("queue limit", "other.task", task={"rate_limit": "1/s"})
        self.assert_warned("other.task", conf={"task_annotations": {"other.task": {"rate_limit": "1/s"}}})
        self.assert_warned("rate_limit", conf={"task_default_rate_limit": "1/s"})

    def test_ignored_queue_options_are_warned_about(self):
        for name in ("expires", "message_ttl", "max_length", "max_length_bytes"):
            self.assert_warned(f"{name} of mail", conf={"task_queues": [Queue("mail", **{name: 10})]})
        for name in ("x-expires", "x-message-ttl", "x-max-length", "x-max-length-bytes", "x-dead-letter-exchange"):
            self.assert_warned(f"{name} of mail", conf={"task_queues": [Queue("mail", queue_arguments={name: 10})]})

    def test_other_settings_are_silent(self):
        for conf in (
            {},
            {"worker_send_task_events": True, "task_send_sent_event": True},
            {"broker_transport_options": {"queue_order_strategy": "round_robin"}},
            {"result_backend": "db+sqlite:///rpc.db"},
            {"task_queues": many_queues(63)},
            {"task_queues": [Queue("mail", Exchange("mail", type="topic"), max_priority=9)]},
            {"task_queues": [Queue("mail", queue_arguments={"x-queue-type": "quorum"})]},
            {"task_default_rate_limit": "1/s", "worker_disable_rate_limits": True},
            {"broker_transport_options": {"visibility_timeout": 1}, "worker_prefetch_multiplier": 100},
        ):
            self.assertEqual(self.warnings(conf=conf), [], conf)

    def test_queues_that_the_worker_does_not_consume_are_not_checked(self):
        queues = [Broadcast("news"), Queue("mail", message_ttl=10), *many_queues(64)]
        self.assertEqual(self.warnings(conf={"task_queues": queues}, queues=["q0"]), [])

    def test_worker_of_another_broker_is_not_checked(self):
        worker = self.init_worker({"broker_read_url": "memory://", "task_protocol": 1})
        self.assertEqual(worker.app.conf.task_protocol, 1)  # no SystemExit

    def test_old_client_is_named_at_the_import(self):
        script = "import workmanager; del workmanager.Attempt._start; import workmanager_celery"
        stderr = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=120).stderr
        needs = f"ImportError: workmanager_celery needs version {workmanager.__version__} of workmanager.py"
        self.assertIn(f"{needs}, but {workmanager.__file__} lacks Attempt._start;", stderr)

    def test_command_exits_with_the_refusal(self):
        command = [sys.executable, "-m", "celery", "-A", "test_settings", "--result-backend", "rpc://", "worker"]
        ended = subprocess.run(command, capture_output=True, text=True, timeout=120)
        self.assertEqual(ended.returncode, 1, ended.stderr)
        self.assertIn("workmanager does not support the result backend rpc://", ended.stderr)
        self.assertNotIn("Traceback", ended.stderr)

    def test_worker_logs_each_warning_once_and_runs_tasks(self):
        with support.worker("test_settings", "-c", "1", "--logfile", "settings.log"):
            for value in range(2):
                result = echo.delay(value)
                support.wait_for(result.successful, 120)  # after init_worker, Celery forbids get in this process
        with open("settings.log") as file:
            log = file.read()
        for text in ("queue_order_strategy", "rate_limit", "message_ttl of celery"):
            self.assertEqual(log.count(text), 1, log)

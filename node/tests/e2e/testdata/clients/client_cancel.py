"""Tests of a cancelled work_async. They need anyio, Python 3.11 and a node at WORKMANAGER_NODE."""

import asyncio
import contextlib
import faulthandler
import logging
import signal
import threading
import unittest
from unittest import mock

import anyio
import workmanager
from client_async import holding, until
from client_test import NodeTest


class CancelTest(NodeTest):
    def setUp(self):
        super().setUp()
        self.job = self.submit()
        self.started = asyncio.Event()
        self.has_unwound = False
        self.task = None  # of work_async

    async def handler(self, job):
        try:
            self.started.set()
            await asyncio.Event().wait()
        finally:
            for _ in range(10):  # like the closing of a connection
                await asyncio.sleep(0)
            self.has_unwound = True

    async def work(self, handler=None):
        self.task = asyncio.current_task()
        await self.client.work_async(self.kind, handler or self.handler, signals=False)

    async def cancel_until_done(self):
        await self.started.wait()
        while self.task.cancel():
            await asyncio.sleep(0.001)
        self.assertTrue(self.task.cancelled())

    def assert_released(self):
        self.assertTrue(self.has_unwound)
        job = self.client.get(self.job)
        self.assertEqual((job["state"], job.get("error", "")), ("queued", ""))

    def test_anyio_cancels_once_and_waits(self):
        async def main():
            async with anyio.create_task_group() as group:
                group.start_soon(self.work)
                await self.started.wait()
                group.cancel_scope.cancel()

            self.assert_released()
            self.assertEqual(self.task.cancelling(), 1)  # otherwise anyio has spun

        anyio.run(main)

    def test_anyio_cancels_a_fake(self):
        self.client = workmanager.FakeClient()
        self.job = self.submit()
        self.test_anyio_cancels_once_and_waits()

    def test_scope_of_anyio_does_not_swallow_a_later_cancellation(self):
        async def work():
            with scope:
                await self.work()

        async def main():
            nonlocal scope
            scope = anyio.CancelScope()
            task = asyncio.create_task(work())
            await self.started.wait()

            scope.cancel()
            while not task.cancelling():
                await asyncio.sleep(0)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            task.cancel()

            await asyncio.wait([task])
            self.assertTrue(task.cancelled())
            self.assert_released()

        scope = None
        asyncio.run(main())

    def test_timeout_around_a_task_group_and_further_cancellations(self):
        async def main():
            with self.assertRaises(TimeoutError):
                async with asyncio.timeout(None) as timeout, asyncio.TaskGroup() as group:
                    group.create_task(self.work())
                    await self.started.wait()
                    timeout.reschedule(0)
                    canceller = asyncio.create_task(self.cancel_until_done())
                    await asyncio.Event().wait()

            self.assert_released()
            await canceller

        asyncio.run(main())

    def test_second_ctrl_c(self):
        async def press_twice():
            await self.started.wait()
            signal.raise_signal(signal.SIGINT)
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            asyncio.get_running_loop().call_soon(signal.raise_signal, signal.SIGINT)

        async def main():
            self.keys = asyncio.create_task(press_twice())
            await self.work()

        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        self.assertRaises(KeyboardInterrupt, asyncio.run, main())
        self.assertEqual(self.client.get(self.job)["state"], "queued")

    @mock.patch.object(workmanager, "_UNWIND_TIMEOUT", 0.05)
    def test_handler_that_swallows_its_cancellation(self):
        async def handler(job):
            with contextlib.suppress(asyncio.CancelledError):
                await self.handler(job)
            await asyncio.Event().wait()

        async def main():
            await asyncio.gather(self.work(handler), self.cancel_until_done(), return_exceptions=True)
            self.assertTrue(self.task.cancelled())
            self.assertEqual(self.client.get(self.job)["state"], "queued")

        asyncio.run(main())

    @mock.patch.object(workmanager, "_FINAL_REPORT_TIMEOUT", 0.05)
    def test_node_that_does_not_answer(self):
        async def main():
            task = asyncio.create_task(self.work())
            await self.started.wait()
            first, second = self.client._transport._nodes
            with holding(first), holding(second), self.assertLogs("workmanager") as logs:
                await self.cancel_until_done()

            self.assertTrue(task.cancelled() and self.has_unwound)
            self.assertIn("stopped without reporting 1 jobs", str(logs.output))

        asyncio.run(main())

    @mock.patch.object(workmanager, "_ABORT_TIMEOUT", 0.05)
    def test_worker_that_does_not_stop(self):
        def run(worker):
            workers.append(worker)
            release.wait()

        async def main():
            task = asyncio.create_task(self.work())
            await until(lambda: workers)
            self.started.set()
            with self.assertLogs("workmanager") as logs:
                await self.cancel_until_done()

            self.assertTrue(task.cancelled())
            self.assertIn("has not stopped", str(logs.output))

        workers, release = [], threading.Event()
        self.addCleanup(release.set)
        with mock.patch.object(workmanager._Worker, "run", run):
            asyncio.run(main())


if __name__ == "__main__":
    faulthandler.dump_traceback_later(240, exit=True)
    logging.getLogger("workmanager").addHandler(logging.NullHandler())
    workmanager._LEASE_POLL = 0.05  # a stop waits for it
    workmanager._UNWIND_TIMEOUT = 60  # so that a busy machine decides nothing
    unittest.main(warnings="ignore")  # of the connections of dropped clients

"""Input for mypy and pyright, which must report the lines that end in "# error", and no others."""

from datetime import timedelta

from typing_extensions import assert_type
from workmanager import Client, FakeClient, Job


async def use_client(queue: Client) -> None:
    job = await queue.submit_async("a", {"b": 1}, key="c", retries=1, delay="1m", ack="both")
    assert_type(job, Job)
    assert_type(await queue.submit_many_async([{"kind": "a"}], ack="local"), list[Job])
    assert_type(await queue.get_async(job), Job)
    assert_type(await queue.cancel_async(job["id"]), Job)
    assert_type(await queue.wait_async(job, timeout="1m"), Job)
    assert_type(await queue.output_async(job, timedelta(seconds=1)), bytes)

    await queue.submit_async("a", retrys=1)  # error
    await queue.submit_many_async([], akc="both")  # error
    await queue.wait_async(job, timout=1)  # error
    await queue.output_async(job, timout=1)  # error

    await queue.submit_async()  # error
    await queue.submit_async("a", retries="1")  # error
    await queue.submit_async("a", ack="all")  # error
    await queue.submit_many_async(["a"])  # error
    await queue.get_async(1)  # error
    await queue.cancel_async([job])  # error
    await queue.wait_async(job, timeout=b"1")  # error
    await queue.output_async(None)  # error

    queue.submit_async("a")  # error
    print(queue.submit_async("a")["id"])  # error
    print(queue.submit_many_async([])[0])  # error
    print(queue.get_async(job)["id"])  # error
    print(queue.cancel_async(job)["id"])  # error
    print(queue.wait_async(job)["id"])  # error
    print(queue.output_async(job).decode())  # error


async def use_fake(queue: FakeClient) -> None:
    job = await queue.submit_async("a", {"b": 1}, key="c", retries=1, delay="1m", ack="both")
    assert_type(job, Job)
    assert_type(await queue.submit_many_async([{"kind": "a"}], ack="local"), list[Job])
    assert_type(await queue.get_async(job), Job)
    assert_type(await queue.cancel_async(job["id"]), Job)
    assert_type(await queue.wait_async(job, timeout="1m"), Job)
    assert_type(await queue.output_async(job, timedelta(seconds=1)), bytes)

    await queue.submit_async("a", retrys=1)  # error
    await queue.submit_many_async([], akc="both")  # error
    await queue.wait_async(job, timout=1)  # error
    await queue.output_async(job, timout=1)  # error

    await queue.submit_async()  # error
    await queue.submit_async("a", retries="1")  # error
    await queue.submit_async("a", ack="all")  # error
    await queue.submit_many_async(["a"])  # error
    await queue.get_async(1)  # error
    await queue.cancel_async([job])  # error
    await queue.wait_async(job, timeout=b"1")  # error
    await queue.output_async(None)  # error

    queue.submit_async("a")  # error
    print(queue.submit_async("a")["id"])  # error
    print(queue.submit_many_async([])[0])  # error
    print(queue.get_async(job)["id"])  # error
    print(queue.cancel_async(job)["id"])  # error
    print(queue.wait_async(job)["id"])  # error
    print(queue.output_async(job).decode())  # error

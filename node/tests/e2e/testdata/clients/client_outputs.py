"""Awaits the outputs of the jobs whose IDs are in a file, all at once, and prints each output or error code."""

import asyncio
import sys
from pathlib import Path

import workmanager


async def outcome(job: str) -> str:
    try:
        return (await queue.output_async(job)).decode()
    except workmanager.Error as error:
        return error.code or str(error)


async def main() -> None:
    outcomes = asyncio.gather(*map(outcome, Path(sys.argv[1]).read_text().split()))
    print("waiting", file=sys.stderr)
    print("\n".join(await outcomes))


queue = workmanager.Client()
asyncio.run(main())

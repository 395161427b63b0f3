"""Runs chat.py of fastapi.md and its worker. Attempt N pauses until the file N exists, and the first one fails."""

import asyncio
import sys
import threading
from pathlib import Path

import chat
import uvicorn
import workmanager
from fastapi import Response

address, directory = sys.argv[1:]


async def answer(job):
    async def model(question):
        yield f"attempt {job.attempt}: "
        yield question
        while not Path(directory, str(job.attempt)).exists():
            await asyncio.sleep(0.02)

    chat.model = model
    text = await chat.answer(job)
    if job.attempt == 1:
        raise workmanager.Retry("overloaded", after=0)
    return text + ", and what only the output has"


chat.app.get("/favicon.ico")(lambda: Response(status_code=204))
threading.Thread(target=chat.queue.work, args=("answer", answer), daemon=True).start()
host, port = address.split(":")
uvicorn.run(chat.app, host=host, port=int(port))

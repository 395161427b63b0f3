from pathlib import Path

from .framework import task

Path("forbidden").touch()


@task
def hidden(*args):
    pass

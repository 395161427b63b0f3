from pathlib import Path

from django.tasks import task

Path("forbidden").touch()


@task
def hidden(*args):
    pass

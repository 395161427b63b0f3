import remote
from django.tasks import task
from workmanager_django import cancelled


@task
def job(text: str) -> str:
    return remote.obey(text, cancelled())

import billing
import signals  # noqa: F401
from django.tasks import task
from workmanager_django import cancelled


@task(takes_context=True)
def charge_sync(context, customer, outcome):
    billing.run(customer, outcome, context.attempt, cancelled())


@task(takes_context=True)
async def charge_async(context, customer, outcome):
    await billing.run_async(customer, outcome, context.attempt)


def submit(customer, outcome):
    charge = charge_async if billing.is_async else charge_sync
    return charge.using(backend="hurried" if outcome == "timeout" else "default").enqueue(customer, outcome).id

"""The jobs of a small shop, and their workers, for the screenshots. The argument is the node's URL."""

import itertools
import math
import random
import sys
import threading
import time
from collections.abc import Callable

import workmanager

queue = workmanager.Client(sys.argv[1])


def take(seconds: float) -> None:
    time.sleep(seconds * random.lognormvariate(0, 0.4))


def account(order: int) -> str:
    return f"account-{order % 120}"


def mail(job: workmanager.Attempt) -> object:
    take(0.35)
    if job.json()["order"] % 61 == 0:
        raise workmanager.Permanent("550 mailbox unavailable")
    if random.random() < 0.02:
        raise workmanager.Retry("421 too many connections", 240)
    return {"accepted": [job.json()["to"]], "queued": True}


def invoice(job: workmanager.Attempt) -> object:
    take(2)
    return {"order": job.json()["order"], "pages": 2}


def webhook(job: workmanager.Attempt) -> object:
    take(0.15)
    if job.json()["order"] % 97 == 0:
        raise workmanager.Permanent("410 Gone")
    if account(job.json()["order"]) == "account-7":
        raise workmanager.Retry("503 Service Unavailable", 1200)
    return {"status": 204}


def report(job: workmanager.Attempt) -> object:
    take(1)
    if job.json()["report"] == "stock":
        raise workmanager.Permanent("relation stock_levels does not exist")
    return {"rows": 120}


def rebuild_index(job: workmanager.Attempt) -> object:
    time.sleep(90)
    queue.submit("search.rebuild_index", {"index": "products"}, name="products")
    return {"documents": 18400}


def chore(job: workmanager.Attempt) -> object:
    take(0.4)
    return {"ok": True}


# The kinds that seldom have a job.
CHORES = [
    f"{app}.{task}"
    for app, tasks in {
        "accounts": ["delete_inactive", "export_personal_data", "reset_password", "verify_address"],
        "billing": ["charge_subscription", "reconcile_payouts", "refund", "update_tax_rates"],
        "cart": ["expire_sessions", "remind_abandoned"],
        "catalog": ["import_supplier_feed", "resize_images", "update_prices", "write_sitemap"],
        "marketing": ["expire_coupons", "send_newsletter", "sync_audiences"],
        "reviews": ["moderate", "request_review"],
        "shipping": ["book_pickup", "print_label", "track_parcel"],
        "warehouse": ["count_stock", "process_return", "reorder"],
    }.items()
    for task in tasks
]

handlers: dict[str, Callable[[workmanager.Attempt], object]] = {
    handler.__name__: handler for handler in (mail, invoice, webhook, report)
}
for kind, handler in handlers.items():
    threading.Thread(
        target=queue.work, args=(kind, handler), kwargs={"concurrency": 2, "name": f"{kind}-1"}, daemon=True
    ).start()

background = {"search.rebuild_index": rebuild_index, **dict.fromkeys(CHORES, chore)}
threading.Thread(
    target=queue.work, args=(background,), kwargs={"concurrency": 3, "name": "background-1"}, daemon=True
).start()

queue.submit("search.rebuild_index", {"index": "products"}, name="products")
for kind in CHORES:
    queue.submit(kind, {"shop": "main"})

queue.set_schedule("sales", "*/5 * * * *", "report", {"report": "sales"})
queue.set_schedule("stock", "*/10 * * * *", "report", {"report": "stock"})

for order in itertools.count(4000):
    data = {"order": order, "to": f"customer{order % 400}@example.com", "items": [{"sku": "A-17", "count": 2}]}
    queue.submit("mail", data, name=f"confirm-{order}")
    queue.submit("webhook", data, name=f"order-{order}", group=account(order))
    if order % 3 == 0:
        queue.submit("invoice", data, name=f"invoice-{order}")
    if order % 10 == 0:
        queue.submit(random.choice(CHORES), {"order": order})
    if order % 50 == 0:
        queue.submit("mail", data, name=f"reminder-{order}", delay=7200)
    time.sleep(random.expovariate(1.6 + math.sin(time.monotonic() / 200)))

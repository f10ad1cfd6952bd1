"""The tasks of the shop. A worker runs them with `tripod work -- python3 -m tripod shop.tasks`."""

from array import array

import tripod
from django.core.mail import send_mail
from django.utils import timezone

from . import outside
from .models import Customer, Payout

app = tripod.App("shop")
# Mails have their own queue, so that the mail server's rate limit holds up nothing else.
mail = tripod.App("mail")

ACCOUNTANT = "accounts@example.org"
MAILS_PER_BATCH = 5000
REPORT_DAYS = 5 * 365


def request_payout(customer_id: int, cents: int) -> None:
    """A view would call this. The task is added after the commit, so that the worker finds the row."""
    payout = Payout.objects.create(customer_id=customer_id, cents=cents)
    pay.add(payout.pk)


@app.task(attempts=1, priority="high")
def pay(payout_id: int) -> None:
    """Begins at most once. If its worker is killed, the task is dead, and a person asks the bank what has happened."""
    payout = Payout.objects.select_related("customer").get(pk=payout_id)
    outside.transfer(str(payout.pk), payout.customer.email, payout.cents)
    payout.paid_at = timezone.now()
    payout.save(update_fields=["paid_at"])


@app.task(schedule=tripod.Cron("30 9 * * mon-fri", "Europe/Berlin"), expires="1h")
def list_open_payouts() -> None:
    """Also finds a payout whose web process died between the commit and `add`."""
    open_ids = Payout.objects.filter(paid_at=None).values_list("pk", flat=True)
    send_mail(f"Open payouts, list {tripod.current().id}", "\n".join(map(str, open_ids)), None, [ACCOUNTANT])


@mail.task
def send_newsletter(subject: str, text: str) -> None:
    """Adds a task for each customer. After a crash, it continues with the same customers and the same children."""
    ids = tripod.step("customers", lambda: list(Customer.objects.values_list("pk", flat=True)))
    for first in range(0, len(ids), MAILS_PER_BATCH):
        batch = ids[first : first + MAILS_PER_BATCH]
        tripod.map(f"from {first}", send_letter, batch, [subject] * len(batch), [text] * len(batch))


@mail.task(priority="low", timeout="1min")
def send_letter(customer_id: int, subject: str, text: str) -> None:
    """Has the default of ten attempts, because a rare second mail is better than a lost one."""
    send_mail(subject, text, None, [Customer.objects.get(pk=customer_id).email])


@app.task(memory="350M")
def report(recipient: str) -> None:
    """Builds a table of all customers by all days, which takes 280 MiB for 20,000 customers."""
    now = timezone.now()
    cents = {pk: array("q", [0]) * REPORT_DAYS for pk in Customer.objects.values_list("pk", flat=True)}
    for payout in Payout.objects.filter(paid_at__lte=now):
        if (age_days := (now - payout.paid_at).days) < REPORT_DAYS:
            cents[payout.customer_id][age_days] += payout.cents
    most = max(map(max, cents.values()), default=0)
    send_mail("Report", f"The most that a customer got in a day is {most} cents.", None, [recipient])

import socket
from contextlib import suppress

from django.db import transaction

import tenure

from .models import Invoice, Order

try:
    from django.tasks import task
except ImportError:  # Before Django 6
    from django_tasks import task


@task
@transaction.atomic
def write_invoice(number: int, currency: str = "EUR") -> int:
    """Return the number of the order's invoice. An earlier attempt may have committed it, and then lost its worker."""
    with open("runs.log", "a") as ledger:  # No rollback hides a repeated run here.
        ledger.write(f"{number}\n")
    order = Order.objects.select_for_update().get(number=number)
    invoice, _ = Invoice.objects.get_or_create(order=order, currency=currency)
    tenure.current().add("invoices")  # This counts once, together with the result.
    return invoice.number


@tenure.task(timeout=3, retries=0)
def ask_supplier() -> bytes:
    """Wait for an answer that never comes, and ignore interrupts, as some libraries do."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        while True:
            with suppress(tenure.Stopped):
                return ours.recv(1)

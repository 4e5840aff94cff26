from django.db import transaction

import tenure

from .models import Invoice, Order

try:
    from django.tasks import task
except ImportError:  # Before Django 6
    from django_tasks import task


@task
@transaction.atomic
def write_invoice(number: int) -> int:
    """Return the number of the order's invoice. An earlier attempt may have committed it, and then lost its worker."""
    order = Order.objects.select_for_update().get(number=number)
    invoice, _ = Invoice.objects.get_or_create(order=order)
    tenure.current().add("invoices")  # This counts once, together with the result.
    return invoice.number

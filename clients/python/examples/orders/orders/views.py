from django.db import transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.http import require_http_methods

from .models import Order
from .tasks import write_invoice


@require_http_methods(["PUT"])
@transaction.atomic
def place(request: HttpRequest, number: int) -> JsonResponse:
    """Store an order. Its task is submitted at the commit, so a worker always finds the row."""
    Order.objects.get_or_create(number=number)
    choices = {"currency": request.GET["currency"]} if "currency" in request.GET else {}
    return JsonResponse({"result": write_invoice.enqueue(number, **choices).id}, status=202)


urlpatterns = [path("orders/<int:number>", place)]

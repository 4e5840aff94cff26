"""A step must not begin inside a Django transaction, whose rollback would lose the work of the stored step."""

from __future__ import annotations

import importlib.util
import unittest
from contextlib import ExitStack

import tenure.testing
from steps import cases


@tenure.task(retries=0)
def bill(is_around: bool) -> str:
    from django.db import transaction

    run = tenure.current()
    if is_around:
        with transaction.atomic():
            return run.step("invoice", str, "lost")
    run.step("invoice", transaction.atomic(str))
    return run.step("mail", str, "sent")


@unittest.skipUnless(importlib.util.find_spec("django"), "needs Django")
class Transactions(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        from django.conf import settings

        if not settings.configured:
            settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
        return stack.enter_context(tenure.testing.cluster(bill))

    def test_a_transaction_belongs_inside_a_step(self) -> None:
        assert self.client.submit(bill, False).result(60) == "sent"
        task = self.client.submit(bill, True)
        assert "inside a Django transaction" in self.until(lambda: task.status().get("pause"))["why"]
        assert not task.steps()

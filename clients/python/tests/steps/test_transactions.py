"""A step must not begin inside a Django transaction, whose rollback would lose the work of the stored step."""

from __future__ import annotations

import importlib.util
import unittest
from contextlib import ExitStack

import tenure.testing
from steps import cases


@tenure.task(retries=0)
def bill(transaction_around: str) -> str:
    from django.db import transaction

    run = tenure.current()
    if transaction_around == "manual":
        transaction.set_autocommit(False)
        try:
            return run.step("invoice", str, "lost")
        finally:
            transaction.set_autocommit(True)
    if transaction_around == "atomic":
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
        assert self.client.submit(bill, "none").result(60) == "sent"
        self.check_pause("atomic")
        self.check_pause("manual")

    def check_pause(self, transaction_around: str) -> None:
        task = self.client.submit(bill, transaction_around)
        assert "inside a Django transaction" in self.until(lambda: task.status().get("pause"))["why"]
        assert not task.steps()

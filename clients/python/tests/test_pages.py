"""Lists are continued with ``next``, and are never cut silently."""

from __future__ import annotations

import unittest
from typing import Any
from unittest import mock

import tenure


class Pages(unittest.TestCase):
    def client(self, *pages: dict[str, Any]) -> tenure.Client:
        """Return a client whose requests get these responses."""
        client = tenure.Client("127.0.0.1:1")
        self.send = mock.Mock(side_effect=[mock.Mock(headers={}, json=page.copy) for page in pages])
        patch = mock.patch.object(client._http, "send", self.send)
        patch.start()
        self.addCleanup(patch.stop)
        return client

    def test_a_list_continues_after_an_empty_page(self) -> None:
        client = self.client({"keys": [], "next": "a b"}, {"keys": [KEY], "next": None})
        assert [value.key for value in client.kv.list("a")] == ["ab"]
        assert self.send.call_args.args == ("GET", "/v1/kv?prefix=a&after=a%20b")

    def test_the_holders_of_all_pages_are_joined(self) -> None:
        page = {"holders": [HOLDER], "revision": 1}
        client = self.client({**page, "next": "f1"}, {**page, "next": None})
        assert len(client.group("g").members()) == 2
        assert self.send.call_args.args == ("GET", "/v1/groups/g?after=f1")

    def test_an_older_node_serves_only_complete_lists(self) -> None:
        whole = {"keys": [KEY], "holders": [HOLDER], "revision": 1, "more": False}
        cut = {**whole, "more": True}
        client = self.client(whole, whole, cut, cut)
        assert len(list(client.kv.list())) == len(client.group("g").members()) == 1
        self.assertRaisesRegex(tenure.TenureError, "too old", list, client.kv.list())
        self.assertRaisesRegex(tenure.TenureError, "too old", client.group("g").members)


KEY = {"key": "ab", "revision": 1, "value": "", "value_encoding": "utf-8"}
HOLDER = {"session": "s1", "fence": 1, "value": "", "value_encoding": "utf-8"}

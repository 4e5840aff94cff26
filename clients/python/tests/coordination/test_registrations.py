"""Members that join their group again."""

from __future__ import annotations

import asyncio
import time
from unittest import mock

from waiting import LONG, until

import tenure
from tenure._http import Transport
from tenure._http.proxies import Unreached
from tenure.coordination.registrations import LEAVE_TIMEOUT_MIN

from .shared import SharedCluster, losing_response


class Registrations(SharedCluster):
    def values(self):
        return [member.text for member in self.client.group(self.name).members()]

    def test_a_member_joins_again_after_its_session_was_ended(self):
        group = self.client.group(self.name)
        with group.register("a", ttl=LONG) as registration:
            assert registration.wait_listed(LONG)
            (first,) = group.members()
            self.send("DELETE", f"/v1/sessions/{first.session}")
            until(lambda: self.values() == ["a"])
            assert group.members() != [first]
        until(lambda: not self.values())
        assert not registration.wait_listed()
        with self.assertRaises(RuntimeError), registration:
            pass

    def test_a_lost_response_does_not_list_a_member_twice(self):
        with losing_response("POST", "/v1/groups/"), self.client.group(self.name).register("a", ttl=LONG) as member:
            assert member.wait_listed(LONG)
            assert self.values() == ["a"]

    def test_leaving_outlasts_a_frozen_node(self):
        registration = self.client.group(self.name).register("a", ttl=LONG)
        assert registration.wait_listed(LONG)
        ask, frozen = Transport._ask, []

        def freezing(transport, node, method, path, *rest):
            if method == "DELETE" and not frozen:
                frozen.append(node)
                time.sleep(LEAVE_TIMEOUT_MIN + 1)
                raise Unreached("no answer in time", sent=True)
            return ask(transport, node, method, path, *rest)

        with mock.patch.object(Transport, "_ask", freezing):
            registration.leave()
        assert frozen and not self.values()

    def test_a_group_that_cannot_be_left_is_logged(self):
        registration = self.client.group(self.name).register("a", ttl=LONG)
        assert registration.wait_listed(LONG)
        outage = tenure.Unavailable("no quorum", code="no-quorum")
        with self.assertLogs("tenure") as logs, mock.patch.object(Transport, "send", side_effect=outage):
            registration.leave()
        assert any(f"cannot leave the group `{self.name}`" in line for line in logs.output), logs.output

    def test_a_refusal_is_logged(self):
        with self.assertLogs("tenure") as logs, self.client.group(self.name).register("a", ttl=10**9) as registration:
            until(lambda: logs.output)
            assert not registration.wait_listed(0)
        assert f"cannot confirm the membership in the group `{self.name}`" in logs.output[0]

    def test_closing_the_client_ends_the_registration(self):
        with tenure.Client() as client:
            registration = client.group(self.name).register("a", ttl=LONG)
            assert registration.wait_listed(LONG)
        until(lambda: not registration._thread.is_alive())
        assert not self.values()

    def test_with_asyncio(self):
        async def serve():
            async with tenure.AsyncClient() as client, client.group(self.name).register("a", ttl=LONG) as registration:
                assert await registration.wait_listed(LONG)
                assert self.values() == ["a"]

        asyncio.run(serve())
        until(lambda: not self.values())

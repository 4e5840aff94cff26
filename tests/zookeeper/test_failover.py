"""kazoo's locks, elections, watches and ephemeral nodes while the master is killed."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

from case import Case
from cluster import PATIENCE, wait_until
from kazoo.client import KazooClient, KazooState
from wire import Session

SHORT_TIMEOUT = 4

# A client that takes a lock, prints the time before its session began and that session, and waits to be killed.
VICTIM = f"""
import sys, time
from kazoo.client import KazooClient
retry = dict(max_tries=-1)
client = KazooClient(sys.argv[1], timeout={SHORT_TIMEOUT}, connection_retry=retry, command_retry=retry)
before = time.monotonic()
client.start({PATIENCE})
while not (session := client.client_id):
    time.sleep(0.02)
lock = client.Lock(sys.argv[2])
while not lock.acquire():
    pass
print(before, session[0], session[1].hex(), flush=True)
sys.stdin.read()
"""


def in_background(function: Callable[..., object], *arguments: object) -> Future[object]:
    """Call a function in a thread that does not keep the process alive if the test fails."""
    future: Future[object] = Future()

    def call() -> None:
        try:
            future.set_result(function(*arguments))
        except Exception as error:  # noqa: BLE001 - the future raises it in the test
            future.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    return future


class Turns:
    """Clients that take one lock in turns, as fast as they can. Each fails if it finds a second holder."""

    def __init__(self, clients: list[KazooClient], path: str) -> None:
        self.holder = threading.Lock()
        self.stopping = False
        self.counts = [0] * len(clients)
        self.threads = [in_background(self._take, each, path, number) for number, each in enumerate(clients)]

    def wait_for_a_round(self) -> None:
        """Wait until each client has acquired the lock again."""
        before = list(self.counts)

        def advanced() -> bool:
            for thread in self.threads:
                if thread.done():
                    thread.result()
            return all(count > old + 1 for count, old in zip(self.counts, before))

        wait_until(advanced, "each client to get the lock")

    def stop(self) -> None:
        self.stopping = True
        for thread in self.threads:
            thread.result(PATIENCE)

    def _take(self, client: KazooClient, path: str, number: int) -> None:
        lock = client.Lock(path)
        while not self.stopping:
            assert lock.acquire(), "the lock was not acquired"
            assert self.holder.acquire(blocking=False), "two clients hold the lock"
            # The request keeps the lock held for a round trip, or for the whole failover.
            client.retry(client.sync, path)
            self.counts[number] += 1
            self.holder.release()
            lock.release()


class Failover(Case):
    def test_recipes_continue_when_the_master_is_killed(self) -> None:
        clients = first, second, third = [self.kazoo(each) for each in (self.master, self.master, self.follower)]
        sessions = [client.client_id for client in clients]
        states: list[list[str]] = [[] for _ in clients]
        for client, seen in zip(clients, states):
            client.add_listener(seen.append)
        members, setting = f"{self.root}/members", f"{self.root}/setting"
        for name, client in zip("abc", clients):
            client.create(f"{members}/{name}", ephemeral=True, makepath=True)

        first.create(setting, b"old")
        values, listings = [], []
        second.DataWatch(setting, lambda data, _stat: values.append(data))
        second.ChildrenWatch(members, lambda names: listings.append(sorted(names)))

        held, wanted = (each.Lock(self.a, name) for name, each in zip("ab", clients))
        self.assertTrue(held.acquire())
        waiter = in_background(wanted.acquire)
        wait_until(lambda: held.contenders() == ["a", "b"], "the second client to wait for the lock")

        leaders, resign = [], threading.Event()

        def lead(name: str) -> None:
            leaders.append(name)
            resign.wait()

        elections = [first.Election(self.b, "a"), third.Election(self.b, "c")]
        terms = [in_background(elections[0].run, lead, "a")]
        wait_until(lambda: leaders, "the first leader")
        terms.append(in_background(elections[1].run, lead, "c"))
        wait_until(lambda: elections[0].contenders() == ["a", "c"], "the second candidate")

        turns = Turns(clients, self.c)
        turns.wait_for_a_round()
        self.master.kill()
        self.cluster.master()
        turns.wait_for_a_round()
        turns.stop()

        self.assertEqual([client.client_id for client in clients], sessions)
        self.assertIn(KazooState.SUSPENDED, states[0])
        self.assertNotIn(KazooState.LOST, [state for seen in states for state in seen])
        owners = [third.exists(f"{members}/{name}").ephemeralOwner for name in "abc"]
        self.assertEqual(owners, [session for session, _ in sessions])
        self.assertEqual((held.contenders(), waiter.done()), (["a", "b"], False))
        self.assertEqual((elections[1].contenders(), leaders), (["a", "c"], ["a"]))

        third.set(setting, b"new")
        wait_until(lambda: values[-1] == b"new", "the data watch")
        self.assertEqual(values, [b"old", b"new"])
        held.release()
        self.assertTrue(waiter.result(PATIENCE))
        resign.set()
        for term in terms:
            term.result(PATIENCE)
        self.assertEqual(leaders, ["a", "c"])
        first.stop()
        wait_until(lambda: listings[-1] == ["b", "c"], "the child watch")

    def test_the_lock_of_a_killed_client_is_free_after_its_timeout(self) -> None:
        command = [sys.executable, "-c", VICTIM, self.other_follower.address, self.a]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as victim:
            try:
                before, session, password = in_background(victim.stdout.readline).result(PATIENCE).split()
            finally:
                victim.kill()
        self.assertTrue(self.kazoo().Lock(self.a).acquire(timeout=PATIENCE))
        self.assertGreater(time.monotonic() - float(before), SHORT_TIMEOUT - 0.1)

        late = self.connection()
        late.handshake(Session(id=int(session), password=bytes.fromhex(password)))
        self.assertEqual(late.session, Session(0, 0, bytes(16)))

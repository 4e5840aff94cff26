"""Sells from a stock that several programs share: keys, a lock, an election, a session and a counter."""

import uuid

import tenure


def sell(client: tenure.Client, item: str) -> int:
    """Take one piece, and return how many are left."""
    with client.lock(item, wait=5) as guard:
        stock = client.kv.get(item)
        left = int(stock.text if stock else 3) - 1
        guard.check()  # raises an error if another program may hold the lock by now
        client.kv.put(item, str(left), revision=stock.revision if stock else None, absent=stock is None)
        client.counter(f"sold/{item}").add()
        return left


if __name__ == "__main__":
    item = f"stock/{uuid.uuid4().hex}"
    with tenure.Client() as client:
        assert [sell(client, item) for _ in range(3)] == [2, 1, 0]
        assert client.counter(f"sold/{item}").value == 3
        with client.elect(item, "this program"):
            assert client.leader(item) == "this program"
        with client.session() as session:
            client.kv.put(f"{item}/open", "yes", session=session)
        assert client.kv.get(f"{item}/open") is None, "the key ended with its session"
        assert [value.text for value in client.kv.list(item)] == ["0"]
    print("the stock is right")

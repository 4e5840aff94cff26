"""Three ways to read the state of a task that sleeps: its progress, its steps, and a key that it writes."""

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing


@tenure.task
def order(key: str) -> None:
    run = tenure.current()
    run.step("paid", run.put, key, "paid")
    run.progress(0.5, "waits for the carrier")
    run.signal("pickup")
    run.put(key, "shipped")  # Outside of steps, an effect is written with the result.


if __name__ == "__main__":
    with testing.cluster(order) as client:
        task = client.submit(order, "orders/7")
        assert asleep_at(task, "pickup")["progress"]["text"] == "waits for the carrier"
        assert [(step.name, step.state) for step in task.steps()] == [("paid", "done"), ("pickup", "pending")]
        assert (state := client.kv.get("orders/7")) and state.text == "paid"

        task.signal("pickup", True)
        task.result(TIMEOUT)
        assert (state := client.kv.get("orders/7")) and state.text == "shipped"

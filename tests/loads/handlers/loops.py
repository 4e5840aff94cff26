"""The tasks of the load `long-workflows`, for a worker with one slot. The journal gets a line for each request."""

from typing import Any

from journal import note, tenure

send = tenure._http.Transport.send
# The work to which the requests of this process belong. The supervisor has none.
account = ""


def noted_send(*args: object, **named: object) -> Any:
    answer = send(*args, **named)
    if account:
        note(account, len(answer.body))
    return answer


def call_children(count: int) -> int:
    global account
    account = f"calls {count}"
    run = tenure.current()
    return sum(run.call(f"child-{number}", tenure.Call("tenure.echo", [number])) for number in range(count))


def take_signals(number: int, last: int) -> int:
    global account
    account = f"round {number}"
    run = tenure.current()
    run.step("count", run.add, "rounds", undo=tenure.Call("tenure.noop"))
    if (taken := run.signal("next", of="number")) != number:
        raise tenure.Fatal(f"round {number} has got the signal {taken}")
    if number < last:
        run.restart(number + 1, last)
    return number


tenure._http.Transport.send = noted_send
calls = tenure.task(name="calls")(call_children)
rounds = tenure.task(name="rounds")(take_signals)

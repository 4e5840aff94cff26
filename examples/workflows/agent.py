"""An agent that talks with a person. Each reply of its model is stored, so no later attempt pays for it again."""

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing

QUESTIONS = iter(["Where to?", "When?"])


@tenure.task
def agent(wish: str) -> str:
    run, messages = tenure.current(), [wish]
    for turn in range(20):
        reply = run.with_options(retries=3, timeout=60).step(f"think-{turn}", think, messages)
        if not reply.endswith("?"):
            return reply
        run.progress(None, reply)
        messages += [reply, run.signal(f"answer-{turn}", of="message", type=str, default="no answer")]
    raise tenure.Fatal("too many turns")


def think(messages: list[str]) -> str:
    """Stand in for a language model."""
    return next(QUESTIONS, f"Booked: {', '.join(messages[::2])}")


if __name__ == "__main__":
    with testing.cluster(agent) as client:
        task = client.submit(agent, "a train")
        assert asleep_at(task, "answer-0")["progress"]["text"] == "Where to?"
        task.send("message", "Rome")
        task.send("message", "Monday")
        assert task.result(TIMEOUT) == "Booked: a train, Rome, Monday"

"""The tasks of the load `children`: a parent with many children, and a tree that runs until it is cancelled."""

from journal import note, tenure


def square(number: int, failing: int) -> int:
    if number % failing == 0:
        raise tenure.Fatal(f"no square of {number}.")
    return number * number


def join(count: int, failing: int) -> dict[str, int]:
    """Run the children, and count their outcomes. `wrong` are those that do not belong at their place."""
    numbers = range(1, count + 1)
    calls = [child.with_args(number, failing) for number in numbers]
    outcomes = tenure.current().map("squares", calls, return_exceptions=True)
    counts = {"results": 0, "failures": 0, "wrong": 0}
    for number, outcome in zip(numbers, outcomes, strict=True):
        if number % failing:
            counts["results" if outcome == number * number else "wrong"] += 1
        else:
            is_right = isinstance(outcome, tenure.ChildFailed) and f"no square of {number}." in str(outcome)
            counts["failures" if is_right else "wrong"] += 1
    return counts


def grow(path: str, width: int, levels: int) -> None:
    """Store a step with an undo task, and wait for the levels below. The first leaf runs, and the others sleep."""
    run = tenure.current()
    run.step("mark", note, "marked", path, undo=undo.with_args(path))
    if levels > 1:
        run.map("below", [tree.with_args(f"{path}{number}/", width, levels - 1) for number in range(width)])
    elif path.strip("/0"):
        run.sleep("rest", 86_400)
    else:
        note("running", path)
        run.stopped.wait()
        note("stopped", path)
        raise tenure.Stopped


def unmark(path: str) -> None:
    note("undone", path)


child = tenure.task(square)
parent = tenure.task(join)
tree = tenure.task(grow)
undo = tenure.task(unmark)

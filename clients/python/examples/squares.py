"""Runs a function 1,000 times in workers: ``tenure worker squares.py`` starts one."""

import tenure


@tenure.task
def square(number: int) -> int:
    tenure.current().add("squares")  # counts each result once, however many attempts there were
    return number * number


if __name__ == "__main__":
    with tenure.Executor() as executor:
        squares = list(executor.map(square, range(1000)))
    assert squares == [number * number for number in range(1000)]
    print("all squares are right")

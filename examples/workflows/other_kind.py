"""Children that other programs run, named by their kinds: a Rust handler of the nodes, and a command."""

import tenure
from _checks import TIMEOUT
from tenure import testing


@tenure.task
def report(title: str) -> str:
    run = tenure.current()
    heading: str = run.call("heading", tenure.Call("tenure.echo", [title]))
    rows: dict[str, str] = run.call("rows", tenure.Call("exec", [{"command": ["seq", "1000"]}]))
    return f"{heading}: {len(rows['stdout'].splitlines())} rows"


if __name__ == "__main__":
    with testing.cluster(report) as client:
        assert client.submit(report, "Sales").result(TIMEOUT) == "Sales: 1000 rows"

"""Outputs that the previous release has kept on one node. After the upgrade, they outlive that node."""

from checks import expect, wait_until
from files.copies import has_copies

from .nodes import MEMBERS, VOTERS, Nodes
from .traffic import Traffic

JOB = "outputs"
HOLDER = MEMBERS[0]
# The arguments of `seq`, for outputs of 4 kB and 1.3 MB.
COUNTS = (1000, 200_000)


class Outputs:
    """A job that the old command line runs and reads."""

    def __init__(self, nodes: Nodes, traffic: Traffic) -> None:
        self.nodes, self.traffic = nodes, traffic
        lines = nodes.folder / f"{JOB}.lines"
        lines.write_text("".join(f"{count}\n" for count in COUNTS))
        where = f"--needs=name={nodes.all[HOLDER].name}"
        traffic.run(HOLDER, "map", f"--job={JOB}", f"--input={lines}", "--folder=/", where, "--", "seq")

    def read(self) -> None:
        """Read the outputs through each node."""
        expected = "\n".join(str(number + 1) for count in COUNTS for number in range(count))
        for node in self.nodes.all:
            is_whole = self.traffic.run(node.index, "job", "attach", JOB) == expected
            expect(f"the outputs are whole at the {node}", is_whole, True)

    def outlive_their_node(self) -> None:
        wait_until("the old outputs have copies", lambda: has_copies(self.nodes.http_ports[VOTERS[0]], JOB))
        self.nodes.processes[HOLDER].kill()
        self.nodes.processes[HOLDER].wait()
        self.read()

"""An upgrade from the previous release, with a rollback: no request fails, tasks keep options, and replicas agree."""

import lzma
import shutil
import sys
import tempfile
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from checks import expect

from .collector import collector
from .nodes import MEMBERS, VOTERS, Node, Nodes
from .outputs import Outputs
from .sample import Sample
from .steps import Steps
from .traffic import Traffic

Figures = dict[str, object]

# The node that changes its release, and the master of the stage that follows. Old and new nodes of both roles meet old
# and new masters. In the rollback, the old release leads with the data that the new release has written as the master.
MIXED_STAGES = {
    "new-member": (MEMBERS[0], VOTERS[0]),
    "one-new-voter": (VOTERS[0], VOTERS[0]),
    "rolled-back": (VOTERS[0], VOTERS[0]),
    "new-voter-again": (VOTERS[0], VOTERS[0]),
    "one-old-voter": (VOTERS[1], VOTERS[2]),
    "old-member": (VOTERS[2], VOTERS[1]),
}
DIFFERENCES_SHOWN = 30
THREADS = 15


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("release", type=Path, help="binary of the previous release, plain or packed by `xz`")
    parser.add_argument("package", type=Path, help="directory that contains the Python package of that release")


def measure(options: Namespace) -> Iterator[Figures]:
    with tempfile.TemporaryDirectory(prefix="tenure-release-") as folder:
        old = unpack(options.release, Path(folder))
        with collector() as url, Nodes(old, options.binary, url) as nodes:
            upgrade = Upgrade(nodes)
            try:
                yield from upgrade.run(options.package)
            except Exception:
                upgrade.report()
                raise


def unpack(release: Path, folder: Path) -> Path:
    if not release.is_file():
        raise SystemExit(f"`{release}` is not a file")
    if release.suffix != ".xz":
        return release.resolve()
    binary = folder / "tenure"
    binary.write_bytes(lzma.decompress(release.read_bytes()))
    binary.chmod(0o755)
    return binary


class Upgrade:
    """The stages of one upgrade. A wrong value does not stop them, so that one run shows all differences."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.begin = time.monotonic()
        self.kept: list[Sample] = []
        self.differences: list[str] = []

    def run(self, package: Path) -> Iterator[Figures]:
        nodes = self.nodes
        nodes.wait_for_version(nodes.old_version)
        with Traffic(nodes, package) as traffic:
            outputs, steps = Outputs(nodes, traffic), Steps(nodes, traffic, package)
            steps.fall_asleep()
            yield self.exercise("old", traffic, outputs)
            for stage, (index, master) in MIXED_STAGES.items():
                nodes.switch_release(index)
                nodes.transfer(master)
                yield self.exercise(stage, traffic, outputs)
                expect("the version of the mixed cluster", nodes.version(), nodes.old_version)
            nodes.switch_release(MEMBERS[1])
            nodes.wait_for_version(nodes.new_version)
            self.visit(Sample.read, self.kept, 2)
            yield self.exercise("new", traffic, outputs)
            steps.hand_over()
        if not nodes.all[0].has_traces:
            print("left out: the traces in an upgrade, which need a binary with the feature `otel`", file=sys.stderr)
        nodes.restart()
        self.visit(Sample.read, self.kept, 3)
        self.visit(Sample.finish, self.kept, 1)
        traffic.check_totals()
        yield steps.wake()
        yield {**self.conclude("restarted"), "rounds": traffic.rounds}
        outputs.outlive_their_node()
        expect("the number of wrong values", len(self.differences), 0)

    def exercise(self, stage: str, traffic: Traffic, outputs: Outputs) -> Figures:
        """Submit two samples through each node. One runs in this stage, and the other after the restart."""
        kept = self.submit(f"{stage}-kept")
        self.visit(Sample.read, kept, *range(self.nodes.size))
        self.kept += kept
        self.visit(Sample.finish, self.submit(f"{stage}-run"), 1)
        outputs.read()
        traffic.wait_for_progress()
        return self.conclude(stage)

    def submit(self, prefix: str) -> list[Sample]:
        def through(node: Node) -> Sample:
            sample = Sample(f"{prefix}-{node.name}", node, self.differences)
            sample.submit()
            return sample

        with ThreadPoolExecutor(THREADS) as pool:
            return list(pool.map(through, self.nodes.all))

    def visit(self, action: Callable[[Sample, Node], None], samples: list[Sample], *distances: int) -> None:
        """Apply the action to each sample, at the nodes that have these distances from the one that submitted it."""
        nodes = self.nodes.all
        visits = [
            (sample, nodes[(sample.origin.index + step) % len(nodes)]) for step in distances for sample in samples
        ]
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(lambda visit: action(*visit), visits))

    def conclude(self, stage: str) -> Figures:
        self.nodes.check()
        seconds = round(time.monotonic() - self.begin, 1)
        new = [node.name for node in self.nodes.all if node.is_new]
        version, wrong = self.nodes.version(), len(self.differences)
        return {"stage": stage, "new_nodes": new, "version": version, "wrong": wrong, "seconds": seconds}

    def report(self) -> None:
        """Print the first differences, and save the logs, which would be removed with the cluster."""
        saved = tempfile.mkdtemp(prefix="tenure-upgrade-")
        for log in self.nodes.folder.glob("*.log"):
            shutil.copy(log, saved)
        Path(saved, "differences").write_text("".join(f"{line}\n" for line in self.differences))
        shown = self.differences[:DIFFERENCES_SHOWN]
        print(*shown, f"the logs and all differences are in {saved}", sep="\n", file=sys.stderr)

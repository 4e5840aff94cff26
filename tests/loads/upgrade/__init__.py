"""An upgrade from an earlier release, node by node: no request fails, tasks keep their options, and replicas agree."""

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

from . import versions
from .collector import collector
from .nodes import MEMBERS, VOTERS, Node, Nodes
from .outputs import Outputs
from .sample import Sample
from .steps import Steps
from .traffic import Traffic

Figures = dict[str, object]

# The node to upgrade, and the master of the stage that follows.
# Old and new nodes of both roles meet old and new masters.
MIXED_STAGES = {
    "new-member": (MEMBERS[0], VOTERS[0]),
    "one-new-voter": (VOTERS[0], VOTERS[0]),
    "one-old-voter": (VOTERS[1], VOTERS[2]),
    "old-member": (VOTERS[2], VOTERS[1]),
}
DIFFERENCES_SHOWN = 30
THREADS = 15


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("release", type=Path, help="binary of the earlier release, plain or packed by `xz`")
    parser.add_argument("--package", type=Path, help="folder that contains its Python package, from release 0.7.0 on")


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
        self.outputs: Outputs | None = None
        self.steps: Steps | None = None
        self.differences: list[str] = []

    def run(self, package: Path | None) -> Iterator[Figures]:
        nodes = self.nodes
        nodes.wait_for_version(nodes.old_version)
        with Traffic(nodes, package) as traffic:
            if nodes.old_version >= versions.OUTPUT_FILES:
                self.outputs = Outputs(nodes, traffic)
            if package and nodes.old_version >= versions.STEPS:
                self.steps = Steps(nodes, traffic, package)
                self.steps.hand_over()
                self.steps.fall_asleep()
            yield self.exercise("old", traffic)
            for stage, (index, master) in MIXED_STAGES.items():
                nodes.upgrade(index)
                nodes.transfer(master)
                yield self.exercise(stage, traffic)
                expect("the version of the mixed cluster", nodes.version(), nodes.old_version)
            nodes.upgrade(MEMBERS[1])
            nodes.wait_for_version(nodes.new_version)
            self.visit(Sample.read, self.kept, 2)
            yield self.exercise("new", traffic)
        if not nodes.all[0].has_traces:
            print("left out: the traces in an upgrade, which need a binary with the feature `otel`", file=sys.stderr)
        nodes.restart()
        self.visit(Sample.read, self.kept, 3)
        self.visit(Sample.finish, self.kept, 1)
        traffic.check_totals()
        if self.steps:
            yield self.steps.wake()
        yield {**self.conclude("restarted"), "rounds": traffic.rounds}
        if self.outputs:
            self.outputs.outlive_their_node()
        expect("the number of wrong values", len(self.differences), 0)

    def exercise(self, stage: str, traffic: Traffic) -> Figures:
        """Submit two samples through each node. One runs in this stage, and the other after the restart."""
        kept = self.submit(f"{stage}-kept")
        self.visit(Sample.read, kept, *range(self.nodes.size))
        self.kept += kept
        if self.nodes.version() >= versions.SCHEDULES:
            self.visit(Sample.finish, self.submit(f"{stage}-run"), 1)
        if self.outputs:
            self.outputs.read()
        traffic.wait_for_progress()
        return self.conclude(stage)

    def submit(self, prefix: str) -> list[Sample]:
        version = self.nodes.version()

        def through(node: Node) -> Sample:
            sample = Sample(f"{prefix}-{node.name}", node, version, self.differences)
            sample.submit()
            return sample

        with ThreadPoolExecutor(THREADS) as pool:
            return list(pool.map(through, self.nodes.all))

    def visit(self, action: Callable[[Sample, Node, int], None], samples: list[Sample], *distances: int) -> None:
        """Apply the action to each sample, at the nodes that have these distances from the one that submitted it."""
        nodes, version = self.nodes.all, self.nodes.version()
        visits = [
            (sample, nodes[(sample.origin.index + step) % len(nodes)]) for step in distances for sample in samples
        ]
        with ThreadPoolExecutor(THREADS) as pool:
            list(pool.map(lambda visit: action(visit[0], visit[1], version), visits))

    def conclude(self, stage: str) -> Figures:
        self.nodes.check()
        seconds = round(time.monotonic() - self.begin, 1)
        return {"stage": stage, "version": self.nodes.version(), "wrong": len(self.differences), "seconds": seconds}

    def report(self) -> None:
        """Print the first differences, and save the logs, which would be removed with the cluster."""
        saved = tempfile.mkdtemp(prefix="tenure-upgrade-")
        for log in self.nodes.folder.glob("*.log"):
            shutil.copy(log, saved)
        Path(saved, "differences").write_text("".join(f"{line}\n" for line in self.differences))
        shown = self.differences[:DIFFERENCES_SHOWN]
        print(*shown, f"the logs and all differences are in {saved}", sep="\n", file=sys.stderr)

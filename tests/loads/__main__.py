"""Measures the figures of docs/reference/performance.md that no Rust benchmark has, and tests upgrades.

Each load starts a cluster on this machine, prints its figures as lines of JSON, and removes the nodes.
"""

import argparse
import json
import resource
import signal
from pathlib import Path

import busy_machine
import children
import costs
import group
import history
import instructions
import job_faults
import job_results
import large_job
import large_output
import long_workflows
import map_job
import mixed_sizes
import order_faults
import overwrites
import quiet_watches
import schedules
import sleepers
import upgrade
from files import bucket, lost_machine, output_flood, output_rate, sent_files, sustained

LOADS = {
    "busy-machine": busy_machine,
    "overwrites": overwrites,
    "quiet-watches": quiet_watches,
    "group": group,
    "history": history,
    "instructions": instructions,
    "large-output": large_output,
    "lost-machine": lost_machine,
    "output-rate": output_rate,
    "output-flood": output_flood,
    "sent-files": sent_files,
    "bucket": bucket,
    "sustained": sustained,
    "map": map_job,
    "job-faults": job_faults,
    "job-results": job_results,
    "large-job": large_job,
    "mixed-sizes": mixed_sizes,
    "schedules": schedules,
    "order-faults": order_faults,
    "children": children,
    "sleepers": sleepers,
    "long-workflows": long_workflows,
    "workflow-costs": costs,
    "upgrade": upgrade,
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python3 tests/loads", description=__doc__)
    parser.add_argument("binary", type=Path, help="path of the binary `tenure`")
    loads = parser.add_subparsers(required=True, metavar="LOAD")
    for name, module in LOADS.items():
        load = loads.add_parser(
            name,
            help=module.__doc__,
            description=module.__doc__,
            formatter_class=argparse.ArgumentDefaultsHelpFormatter,
        )
        module.add_options(load)
        load.set_defaults(measure=module.measure)
    arguments = parser.parse_args()
    if not arguments.binary.is_file():
        parser.error(f"`{arguments.binary}` is not a file")
    arguments.binary = arguments.binary.resolve()
    return arguments


def main() -> None:
    arguments = parse_arguments()
    # The nodes must also end if this process is terminated.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # Each watch is a connection.
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    for figures in arguments.measure(arguments):
        print(json.dumps(figures), flush=True)


if __name__ == "__main__":
    main()

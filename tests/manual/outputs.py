"""Comparison of the output that a page shows with the real one."""

import re

from pages import Command

# The parts of an output that differ from run to run.
MASKS = {
    "DATE": r"\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:\d\d)?)?|\b\d\d:\d\d:\d\d(?:\.\d+)?",
    "PATH": r"/tmp/[\w.-]+",
    "PORT": r"(?<=127\.0\.0\.\d:)\d+",
    "HEX": r"\b[0-9a-f]{16}(?:[0-9a-f]{16})?\b",
    "TASK": r"\bt\d+\b",
    "SESSION": r"\bs\d+\b",
    "NODE": r"\bn\d\b",
    "DURATION": r"\b(?:\d+(?:\.\d+)? ?(?:ns|µs|ms|min|days?|[smhd])(?![a-z])(?: (?=\d))?)+",
}
# A line that stands for any number of lines.
GAP = "..."
# The notice of a client whose task has not begun yet, for example because its worker is still starting.
WAIT_NOTICE = re.compile(r"\bTASK waits: ")


def fits(command: Command, output: str) -> bool:
    """Return true if a command has printed what its page shows."""
    shown, real = masked(command.output, command), masked(output, command)
    if not any(map(WAIT_NOTICE.search, shown)):
        real = [line for line in real if not WAIT_NOTICE.search(line)]
    if "keeps running" in command.flags:
        shown.append(GAP)
    if "unordered" in command.flags:
        if GAP in shown:
            return all(real.count(line) >= shown.count(line) for line in shown if line != GAP)
        return sorted(shown) == sorted(real)
    pattern = "".join(r"(?:.*\n)*?" if line == GAP else re.escape(line + "\n") for line in shown)
    return re.fullmatch(pattern, "".join(line + "\n" for line in real)) is not None


def masked(output: str, command: Command) -> list[str]:
    """Return the lines that are not empty, without the parts that vary."""
    for pattern in command.varies:
        output = re.sub(pattern, "VARIES", output, flags=re.MULTILINE)
    for name, pattern in MASKS.items():
        output = re.sub(pattern, name, output)
    return [" ".join(line.split()) for line in output.splitlines() if line.strip()]

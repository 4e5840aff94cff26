"""A bash that keeps its variables, directory and jobs from one command to the next."""

import itertools
import select
import shlex
import subprocess
from pathlib import Path

# Time limit for one command, in seconds.
TIMEOUT = 60


class Shell:
    """The shell of a reader. Each command prints into a file of its own."""

    def __init__(self, folder: Path, outputs: Path, environment: dict[str, str]) -> None:
        self.outputs = (outputs / f"output-{number}" for number in itertools.count())
        pipe = subprocess.PIPE
        self.bash = subprocess.Popen(
            ["bash"], cwd=folder, env=environment, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True
        )

    def run(self, command: str) -> tuple[int | None, Path]:
        """Return the exit code of a command, or None if it does not end, and the file with its output."""
        assert self.bash.stdin and self.bash.stdout
        output = next(self.outputs)
        # The command sees the exit code of the previous one in `$?`.
        script = f"(exit ${{last_code:-0}}); eval {shlex.quote(command)} </dev/null &>>{shlex.quote(str(output))}"
        print(f"{script}; last_code=$?; echo $last_code", file=self.bash.stdin, flush=True)
        has_ended = select.select([self.bash.stdout], [], [], TIMEOUT)[0]
        code = self.bash.stdout.readline() if has_ended else ""
        return int(code) if code else None, output

    def start(self, command: str) -> Path:
        """Start a command as if in another terminal, and return the file with its output."""
        return self.run(f"({{ {command}\n}} &)")[1]

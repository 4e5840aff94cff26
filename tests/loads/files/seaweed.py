"""An S3 server on this machine: SeaweedFS, with one bucket and one pair of keys."""

import json
import secrets
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from xml.etree import ElementTree

from checks import CheckError, expect, wait_until
from client import HOST, TIMEOUT_S, RequestError
from cluster import free_ports, spawn

BUCKET = "results"
PREFIX = "load"
REGION = "us-east-1"
KEY_ID = "tenure-load"
PARTS = ("master", "volume", "filer", "s3")
PORTS = [f"{part}.{port}" for part in PARTS for port in ("port", "port.grpc")]


class Seaweed:
    def __init__(self, program: Path, folder: Path, stack: ExitStack) -> None:
        self.program, self.folder, self.stack = program, folder, stack
        self.ports = dict(zip(PORTS, free_ports(len(PORTS)), strict=True))
        self.endpoint = f"http://{HOST}:{self.ports['s3.port']}"
        self.secret = secrets.token_hex(16)
        self.log, self.config = folder / "log", folder / "store.conf"
        self.node_flags = [f"--store=s3://{BUCKET}/{PREFIX}", f"--store-config={self.config}"]
        # No flag moves these sockets into the directory.
        for part in PARTS:
            port = self.ports[f"{part}.port.grpc"]
            stack.callback(Path(f"/tmp/seaweedfs-{part}-grpc-{port}.sock").unlink, missing_ok=True)

    def start(self) -> None:
        """Start the server, and wait until its bucket takes objects."""
        keys = {"accessKey": KEY_ID, "secretKey": self.secret}
        identity = {"name": KEY_ID, "credentials": [keys], "actions": ["Admin"]}
        (self.folder / "keys.json").write_text(json.dumps({"identities": [identity]}))
        self.process = spawn(self.command(), self.log, self.stack)
        try:
            wait_until("the bucket takes objects", self.takes_objects)
        except CheckError as error:
            error.add_note(self.log.read_text(errors="replace")[-2000:])
            raise
        expect("the addresses at which the S3 server listens", self.hosts(), {HOST})

    def command(self) -> list[str]:
        # The server would take keys and settings from the environment, the home and the working directory.
        isolated = ["env", "--ignore-environment", f"--chdir={self.folder}", "HOME=.", "TMPDIR=."]
        flags = {
            "dir": self.folder,
            "ip": HOST,
            "ip.bind": HOST,
            **self.ports,
            "master.telemetry": "false",
            "master.peers": "none",
            "volume.max": 32,
            "filer.localSocket": "filer.sock",
            "s3": "true",
            "s3.config": "keys.json",
            "s3.localSocket": "s3.sock",
            "s3.port.iceberg": 0,
        }
        return [*isolated, str(self.program), "server", *(f"-{name}={value}" for name, value in flags.items())]

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def change_keys(self) -> None:
        """Restart the server with keys that the nodes do not have."""
        self.stop()
        self.secret = secrets.token_hex(16)
        self.start()

    def share_keys(self) -> None:
        """Write the file of `--store-config`. A node never sees a part of it."""
        settings = {
            "endpoint": self.endpoint,
            "allow_http": "true",
            "region": REGION,
            "access_key_id": KEY_ID,
            "secret_access_key": self.secret,
        }
        draft = self.config.with_suffix(".draft")
        draft.touch(0o600)
        draft.write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))
        draft.replace(self.config)

    def objects(self) -> dict[str, int]:
        """Return the names and sizes of the first thousand objects."""
        entries = ElementTree.fromstring(self.request("GET", BUCKET)).iterfind("{*}Contents")
        return {entry.findtext("{*}Key", ""): int(entry.findtext("{*}Size", "")) for entry in entries}

    def takes_objects(self) -> bool:
        expect("the exit code of the S3 server", self.process.poll(), None)
        with suppress(RequestError):
            if f"<Name>{BUCKET}</Name>" not in self.request("GET", ""):
                self.request("PUT", BUCKET)
            self.request("PUT", f"{BUCKET}/ready", "--data-binary", "yes", "--header", "content-type: text/plain")
            self.request("DELETE", f"{BUCKET}/ready")
            return True
        return False

    def hosts(self) -> set[str]:
        sockets = subprocess.check_output(
            ["ss", "--listening", "--tcp", "--udp", "--numeric", "--processes"], text=True
        )
        own = (line for line in sockets.splitlines() if f"pid={self.process.pid}," in line)
        return {line.split()[4].rpartition(":")[0] for line in own}

    def request(self, method: str, path: str, *flags: str) -> str:
        command = ["curl", "--disable", "--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]
        command += ["--aws-sigv4", f"aws:amz:{REGION}:s3", "--user", f"{KEY_ID}:{self.secret}"]
        command += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--max-time", f"{TIMEOUT_S:.0f}"]
        command += ["--request", method, *flags, f"{self.endpoint}/{path}"]
        ended = subprocess.run(command, capture_output=True, text=True, check=False)
        if ended.returncode:
            raise RequestError(f"{method} /{path}: {ended.stderr}{ended.stdout}")
        return ended.stdout


@contextmanager
def seaweed(program: str) -> Iterator[Seaweed]:
    """Run a server with an empty bucket while the `with` block lasts."""
    if not (path := shutil.which(program)):
        raise SystemExit(f"`{program}` is not a program; `.ci/install bucket` installs target/ci/bin/weed")
    with tempfile.TemporaryDirectory(prefix="tenure-bucket-") as folder, ExitStack() as stack:
        server = Seaweed(Path(path).absolute(), Path(folder), stack)
        server.start()
        server.share_keys()
        yield server

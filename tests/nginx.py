"""nginx on loopback, for the tests `page` and `proxy`."""

from __future__ import annotations

import contextlib
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from processes import PATIENCE, reserve_address, running


@contextlib.contextmanager
def nginx(servers: str) -> Iterator[str]:
    """Run nginx with these lines in its block `http`, and return the address that stands for `listen 80`."""
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        address = reserve_address(stack)
        paths = "".join(f"{name}_temp_path {folder};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        http = f"http {{ access_log off; {paths}\n{servers.replace('listen 80;', f'listen {address};')}\n}}"
        Path(folder, "nginx.conf").write_text(f"daemon off; master_process off; pid {folder}/pid; events {{}} {http}")
        with running(["nginx", "-e", "stderr", "-c", f"{folder}/nginx.conf"]) as process:
            end = time.monotonic() + PATIENCE
            # nginx writes this file after it has begun to listen.
            while not Path(folder, "pid").exists():
                assert process.poll() is None and time.monotonic() < end, "nginx does not start"
                time.sleep(0.01)
            yield address

"""Opens every view of the web UI at /ui in headless Chromium, takes its quorum away, kills its master, logs in
over HTTPS and during an outage, uses it behind nginx, and replaces its cluster.

Usage: python3 tests/page TENURE FOLDER

TENURE is the binary. Pictures of all views are written to FOLDER. Chromium is found on PATH, or named by CHROMIUM.
nginx is found on PATH.
"""

import contextlib
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True
# The modules `nginx` and `processes` are shared with other tests.
sys.path.append(str(Path(__file__).resolve().parents[1]))

import access
import changes
import dead_tasks
import fleet
import history
import keys
import lists
import locks
import logs
import morning
import named_jobs
import outage
import overview
import replaced
import resources
import steps
import tasks
import throughput
import views
from browser import Browser
from cluster import Cluster


def main(binary: str, pictures: Path) -> None:
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack, binary)
        secret = cluster.folder / "secret"
        subprocess.check_output([binary, "secret", "new", secret], stderr=subprocess.DEVNULL)
        authority = subprocess.check_output([binary, "secret", "authority", secret], text=True)
        browser = Browser(stack, pictures, authority)

        node = cluster.master()["http"]
        views.check(browser, node)
        changes.check(browser, node)
        locks.check(browser, cluster, node)
        tasks.check(browser, cluster, node)
        dead_tasks.check(browser, node)
        keys.check(browser, node)
        fleet.check(browser, node)
        overview.check(browser, node)
        named_jobs.check(browser, node)
        history.check(browser, node)
        resources.check(browser, node)
        steps.check(browser, node)
        logs.check(browser, node)
        lists.check(browser, node)
        morning.check(browser, node)
        throughput.check(browser, cluster)

        overview.lose_quorum(browser, cluster)
        overview.return_home(browser, cluster)
        master = cluster.master()
        took = overview.kill_master(browser, master)
        hosts = {each["http"] for each in cluster.nodes} | {""}
        assert browser.hosts <= hosts, f"requests to {browser.hosts - hosts}"

        access.use_behind_nginx(browser, next(each["http"] for each in cluster.nodes if each is not master))
        access.log_in(browser, binary, secret)
        browser.leave()
        browser.errors.clear()
        outage.check(browser, binary, secret)
        replaced.check(browser, binary)
        print(f"the page is fine, and continued {took:.1f} s after its node had died")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    main(sys.argv[1], Path(sys.argv[2]))

"""The chaos test of `service.py`. Run it with `pytest`, and with `BUG=fence pytest` to see it fail."""

import sqlite3
import sys
import threading
import time
from contextlib import closing, suppress
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

import tenure.testing


def test_the_service_keeps_its_promises(tmp_path, monkeypatch):
    monkeypatch.setenv("DATABASE", str(tmp_path / "db"))
    program = [sys.executable, Path(__file__).with_name("service.py")]
    with tenure.testing.cluster(nodes=3, program=program, ports=["PORT"]) as cluster:
        orders, stale_prices, pricing = [], [], threading.Lock()

        def workload(number: int) -> None:
            time.sleep(0.4)
            with suppress(tenure.TenureError, OSError, HTTPException):
                orders.append(cluster.submit("charge", number))
                with pricing:  # the price only rises
                    cluster.kv.put("price", str(price := len(orders)))
                with urlopen(f"http://{cluster.address(number % 3, 'PORT')}", timeout=1) as response:
                    stale_prices.extend(shown for shown in map(int, response) if shown < price)

        cluster.faults.run(workload, concurrency=4)
        assert {order.result(timeout=60) for order in orders} == {None}
        assert stale_prices == []
        with closing(sqlite3.connect(tmp_path / "db")) as database:
            for table in ["charges", "tickets"]:
                twice = database.execute(f"SELECT number FROM {table} GROUP BY 1 HAVING count(*) > 1").fetchall()
                assert twice == [], table

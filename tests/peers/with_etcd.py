"""Three members of etcd, through the JSON gateway of their leader. Needs `etcd` and `wrk`."""

import json
from base64 import b64encode
from pathlib import Path

import measure
from client import HOST, Client
from cluster import Etcd


def is_leader(port: int) -> bool:
    status = Client(port).post("/v3/maintenance/status", {})
    return bool(status["header"]["member_id"] == status["leader"])


def body(**fields: str) -> str:
    return json.dumps({name: b64encode(text.encode()).decode() for name, text in fields.items()})


def keys() -> measure.Figures:
    with Etcd(Path("etcd")) as members:
        (port,) = filter(is_leader, members.http_ports)
        url = f"http://{HOST}:{port}/v3/kv"
        write = measure.Request("POST", f"{url}/put", body(key="k", value=measure.VALUE))
        return measure.keys(write, measure.Request("POST", f"{url}/range", body(key="k")))

"""The copies of a job's outputs, as `tenure job get` counts them."""

from contextlib import closing

from client import Client


def has_copies(port: int, job: str) -> bool:
    """Return true if the job has outputs in files, and each has a second copy. A large job is sampled."""
    client = Client(port)
    with closing(client.connection):
        outputs = client.get(f"/v1/jobs/{job}/outputs")
    return bool(outputs["files"]) and outputs["one_copy"] == outputs["missing"] == 0

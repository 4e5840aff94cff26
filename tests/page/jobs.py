"""Functions for a Python worker. As a script, this submits three calls and prints the ids of their tasks."""

import tenure


@tenure.task(retries=1)
def thumbnail(path: str, width: int, *, crop: bool = False) -> None:
    print("reading", path)
    raise ValueError(f"{path} is damaged")


@tenure.task
def export() -> None:
    tenure.current().progress(0.5, "photo 450 of 900")
    tenure.current().stopped.wait()


if __name__ == "__main__":
    client = tenure.Client()
    for call in (thumbnail.with_args("ü.jpg", 2**53 + 1), thumbnail.with_args("b.jpg", 64, crop=True), export):
        print(client.submit(call).id)

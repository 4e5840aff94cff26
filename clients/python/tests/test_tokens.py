"""No error, traceback or representation shows a token."""

from __future__ import annotations

import os
import tempfile
import traceback
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from test_cluster import Cluster

import tenure
from tenure._base.tokens import masked

CODE = "Qm9yaW5nVG9rZW5Gb3JUZXN0c09ubHlfMDEyMzQ1Njc"
TOKEN = f"tenure-token-{CODE}"


def shown(call: Callable[[], object], *, variables: bool = True) -> str:
    """Return all that an error tracker would show of the error of a call, also of its suppressed causes."""
    error: BaseException | None = None
    try:
        call()
    except tenure.TenureError as raised:
        error = raised
    assert error is not None, "the call has succeeded"
    text = ""
    while error is not None:
        frames = traceback.StackSummary.extract(traceback.walk_tb(error.__traceback__), capture_locals=variables)
        text += f"{error!r} {vars(error)} {''.join(frames.format())}"
        error = error.__cause__ or error.__context__
    return text


class Tokens(Cluster):
    def test_all_that_a_node_masks_is_masked_and_names_stay(self) -> None:
        for kind in ("token", "join", "secret", "proof"):
            for code in (CODE, CODE[:20], CODE[:32].lower(), f"17-{CODE}_"):
                assert masked(f"a:tenure-{kind}-{code}@b") == f"a:tenure-{kind}-...@b"
        for name in ("tenure-token-CI.txt", "tenure-token-for-the-night-builds"):
            assert masked(name) == name

    def test_a_token_with_characters_that_no_header_holds_is_refused_without_its_text(self) -> None:
        for tail in ("\nmore", "\r\n more", "\0", "\u20ac", " b"):
            with mock.patch.dict(globals(), GIVEN=TOKEN + tail):
                text = shown(lambda: tenure.Client("127.0.0.1:1", token=globals()["GIVEN"]))
            assert "invalid character" in text and CODE not in text, text

    def test_the_line_break_of_a_file_is_no_part_of_a_token(self) -> None:
        place = tenure.Client("127.0.0.1:1", token=f"{TOKEN}\r\n")._http.place
        assert place.token == TOKEN and CODE not in f"{place!r} {vars(place)}"

    def test_a_token_in_the_wrong_place_is_not_repeated(self) -> None:
        for call in (
            lambda: tenure.Client(TOKEN),
            lambda: tenure.Client(f"https://user:{TOKEN}@127.0.0.1"),
            lambda: tenure.Client("127.0.0.1:1", ca=TOKEN),
            lambda: tenure.Client(context=TOKEN),
        ):
            assert CODE not in shown(call, variables=False)

    def test_a_damaged_file_of_contexts_is_not_shown(self) -> None:
        with tempfile.TemporaryDirectory() as folder, mock.patch.dict(os.environ, TENURE_CONTEXT=folder):
            path = Path(folder) / "context.toml"
            path.touch(0o600)
            for damage in (b"\xff", b"[["):
                path.write_bytes(f'[contexts.a]\ntoken = "{TOKEN}"\n'.encode() + damage)
                assert CODE not in shown(lambda: tenure.Client(context="a"))

    def test_a_request_that_fails_does_not_show_its_token(self) -> None:
        cluster, _ = self.start()
        client = tenure.Client(cluster.nodes, token=TOKEN, timeout=0.2)
        self.addCleanup(client.close)
        cluster.fault = lambda method, path: (431, {"detail": f"bad header: Bearer {TOKEN}"})
        assert CODE not in shown(client.status, variables=False)
        cluster.fault = mock.Mock(side_effect=ConnectionError)
        assert CODE not in shown(lambda: client.kv.put("a", "1"))

    def test_the_failure_of_a_task_does_not_show_a_token(self) -> None:
        cluster, client = self.start()

        @tenure.task(retries=0)
        def careless() -> None:
            raise ValueError(f"cannot log in with {TOKEN}")

        self.work(cluster, careless)
        assert "cannot log in" in shown(lambda: client.submit(careless).result(20))
        assert CODE not in str(cluster.tasks)

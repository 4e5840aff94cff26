"""How the package finds a cluster."""

from __future__ import annotations

import json
import os
import ssl
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from tenure import Client, TenureError
from tenure._http.find import DEFAULT_NODE, find, parse_simple_toml

CONTEXTS = """\
current = "photos"

[contexts.photos]
nodes = [
    "10.0.0.1:7480",
    "10.0.0.2:7480", # the second
]
token = "tenure-token-a\\"b\\u00fc"
authority = '''
-----BEGIN CERTIFICATE-----
abc
'''

[contexts."a b"]
nodes = ['c:1']
authority = \"\"\"
x\\ty
\"\"\"
"""


class Find(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        environment = mock.patch.dict(os.environ, {"TENURE_CONTEXT": folder.name})
        environment.start()
        self.addCleanup(environment.stop)
        for name in ("TENURE_NODES", "TENURE_TOKEN", "TENURE_CA"):
            os.environ.pop(name, None)

    def test_a_context_with_a_secret_is_refused_with_the_command_for_a_token(self) -> None:
        with (
            mock.patch("tenure._http.find._saved", return_value={"secret": "a"}),
            self.assertRaises(TenureError) as caught,
        ):
            find()
        assert "tenure token new worker --role submitter" in str(caught.exception.hint)

    def test_a_tilde_is_the_home_folder(self) -> None:
        (self.folder / "ca.pem").write_text("authority")
        os.environ["HOME"] = str(self.folder)
        place = find("unix:~/http.sock", ca="~/ca.pem")
        assert (place.nodes, place.authority) == ((f"unix:{self.folder}/http.sock",), "authority")

    def test_a_new_connection_trusts_what_the_file_of_the_authority_has_now(self) -> None:
        def context(cadata: str) -> mock.Mock:
            if cadata == "damaged":
                raise ssl.SSLError
            return mock.Mock(text=cadata)

        file = self.folder / "ca.pem"
        file.write_text("old")
        with mock.patch("ssl.create_default_context", context), mock.patch("http.client.HTTPSConnection") as connect:
            client = Client("https://127.0.0.1:1", ca=str(file))
            for text in ("new", "damaged"):
                file.write_text(text)
                client._http._connection(client.nodes[0], 1.0)
                assert connect.call_args.kwargs["context"].text == "new"

    def test_a_refused_certificate_has_its_own_hint(self) -> None:
        for code, words in ((10, "compare this machine's clock"), (20, "secret of the cluster was replaced")):
            error = ssl.SSLCertVerificationError()
            error.verify_code = code
            refusal = mock.patch("http.client.HTTPConnection.connect", side_effect=error)
            with refusal, self.assertRaisesRegex(TenureError, words):
                Client("127.0.0.1:1", timeout=0.5).status()

    def save_contexts(self, mode: int = 0o600) -> None:
        path = self.folder / "context.toml"
        path.write_text(CONTEXTS)
        path.chmod(mode)

    def test_the_newest_cluster_that_runs_is_found(self) -> None:
        assert find().nodes == (DEFAULT_NODE,) and find().is_guess and not find(DEFAULT_NODE).is_guess
        for pid, node in ((os.getpid(), "127.0.0.1:1"), (2**22 + 1, "127.0.0.1:2")):
            about = {"cluster": "dev", "nodes": [node], "pid": pid}
            (self.folder / f"context-{pid}.json").write_text(json.dumps(about))
        (self.folder / "context-1.json").write_text("")
        assert find().nodes == ("127.0.0.1:1",)

    def test_arguments_come_before_the_environment_and_both_before_contexts(self) -> None:
        self.save_contexts()
        assert find().nodes == ("10.0.0.1:7480", "10.0.0.2:7480")
        assert find().token == 'tenure-token-a"bü'
        os.environ["TENURE_NODES"] = "a:1, http://b:1/,"
        assert (find().nodes, find().token) == (("a:1", "b:1"), None)
        assert find(["c:1"], token="t").nodes == ("c:1",)
        assert find(context="photos").nodes[0] == "10.0.0.1:7480"
        assert "tenure-token" not in repr(find(context="photos"))

    def test_contexts_that_others_can_read_are_refused(self) -> None:
        self.save_contexts(0o644)
        with self.assertRaisesRegex(TenureError, "chmod 600"):
            find()
        with self.assertRaisesRegex(TenureError, "no context `x`"):
            self.save_contexts()
            find(context="x")

    def test_the_simple_parser_agrees_with_that_of_python(self) -> None:
        found = parse_simple_toml(CONTEXTS)
        assert found["contexts"]["a b"] == {"nodes": ["c:1"], "authority": "x\ty\n"}
        if sys.version_info >= (3, 11):
            import tomllib

            assert found == tomllib.loads(CONTEXTS)
        with self.assertRaisesRegex(TenureError, "line 2"):
            parse_simple_toml("a = 'b'\nc = d\n")

"""TLS and SASL, with kazoo and with ZooKeeper's own shell, while the master is killed."""

from __future__ import annotations

import json
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import test_shell
from case import Case
from cluster import (
    CLASS_PATH,
    HOST,
    PATIENCE,
    Additions,
    Cluster,
    Server,
    environment,
    wait_until,
)
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl

ADA = "1.2.840.113549.1.9.1=#1603614062,CN=ada,O=Example\\, Inc."
SERVER = 'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ada="secret" user_bob="other"; };'
CLIENT = 'Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="ada" password="%s"; };'


def certify(folder: Path, name: str, subject: str, authority: str | None) -> None:
    """Write NAME.pem with a key and its certificate. Without an authority, it is one itself."""
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    command += ["-subj", subject, "-keyout", f"{name}.key", "-out", f"{name}.crt"]
    if authority:
        command += ["-CA", f"{authority}.crt", "-CAkey", f"{authority}.key", "-addext", "basicConstraints=CA:FALSE"]
        command += ["-addext", f"subjectAltName=IP:{HOST}"]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
    both = folder / f"{name}.pem"
    both.touch(0o600)
    both.write_text((folder / f"{name}.key").read_text() + (folder / f"{name}.crt").read_text())


def secured(folder: Path) -> Additions:
    """Return the settings of a port with SASL and TLS. It also takes plain connections, for the probes of the tests."""
    flags = ["--zookeeper-tls=optional", "--zookeeper-client-cert=optional", f"--zookeeper-tls-ca={folder}/ca.crt"]
    flags += [f"--zookeeper-tls-cert={folder}/server.pem", f"--zookeeper-tls-key={folder}/server.pem"]
    lines = ["serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory", "client.portUnification=true"]
    lines += [f"ssl.keyStore.location={folder}/server.pem", f"ssl.trustStore.location={folder}/ca.pem"]
    lines += ["ssl.clientAuth=want", "authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"]
    lines += ["authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider"]
    options = [f"-Djava.security.auth.login.config={folder}/server.jaas"]
    return Additions([*flags, f"--zookeeper-jaas={folder}/server.jaas"], lines, options)


class Secured(unittest.TestCase):
    folder: Path
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        certify(cls.folder, "ca", "/CN=authority", None)
        certify(cls.folder, "stranger", "/CN=stranger", None)
        certify(cls.folder, "server", "/CN=server", "ca")
        certify(cls.folder, "bob", "/CN=bob", "ca")
        for name, authority in (("ada", "ca"), ("forged", "stranger")):
            certify(cls.folder, name, "/O=Example, Inc./CN=ada/emailAddress=a@b", authority)
        (cls.folder / "server.jaas").write_text(SERVER)
        cls.cluster = cls.enterClassContext(Cluster(Case.cluster.binary, additions=secured(cls.folder)))

    def setUp(self) -> None:
        self.cluster.heal()
        self.path = "/" + self.id().rpartition(".")[2]

    def kazoo(self, servers: list[Server], name: str | None, password: str | None = None, **more: Any) -> KazooClient:
        """Return a client with TLS, the certificate of this name, and perhaps a login."""
        settings: dict[str, Any] = {"use_ssl": True, "ca": f"{self.folder}/ca.crt", "randomize_hosts": False, **more}
        if name:
            settings["certfile"] = settings["keyfile"] = f"{self.folder}/{name}.pem"
        if password:
            settings["sasl_options"] = {"mechanism": "DIGEST-MD5", "username": name, "password": password}
        client = KazooClient(",".join(server.address for server in servers), timeout=30, **settings)
        self.addCleanup(client.close)
        self.addCleanup(client.stop)
        return client

    def started(self, servers: list[Server], name: str | None, password: str | None = None, **more: Any) -> KazooClient:
        client = self.kazoo(servers, name, password, **more)
        client.start(PATIENCE)
        return client

    def shell(self, servers: list[Server], password: str, authority: str = "ca.pem") -> test_shell.Shell:
        (self.folder / "client.jaas").write_text(CLIENT % password)
        options = ["-cp", CLASS_PATH, "-Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty"]
        options += ["-Dzookeeper.client.secure=true", f"-Djava.security.auth.login.config={self.folder}/client.jaas"]
        options += [f"-Dzookeeper.ssl.keyStore.location={self.folder}/ada.pem"]
        options += [f"-Dzookeeper.ssl.trustStore.location={self.folder}/{authority}"]
        shell = test_shell.Shell(",".join(server.address for server in servers), self.folder, options)
        self.addCleanup(shell.close)
        return shell

    def test_kazoo_keeps_its_identities_when_the_master_is_killed(self) -> None:
        servers = self.cluster.starting_with(self.cluster.master())
        retry = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}
        ada = self.started(servers, "ada", "secret", connection_retry=retry, command_retry=retry)
        bob = self.started(servers[1:], "bob", "other")
        rules = {"sasl": make_acl("sasl", "ada", all=True), "x509": make_acl("x509", ADA, all=True)}
        for scheme, rule in rules.items():
            ada.create(self.path + scheme, b"hers", acl=[rule], ephemeral=True)
            bob.sync("/")
            self.assertRaises(NoAuthError, bob.get, self.path + scheme)
        servers[0].kill()
        for scheme in rules:
            self.assertEqual(ada.retry(ada.get, self.path + scheme)[0], b"hers")
        large = bytes(range(256)) * 4_000
        ada.retry(ada.set, self.path + "sasl", large)
        self.assertEqual(ada.retry(ada.get, self.path + "sasl")[0], large)

    def test_the_shell_keeps_its_identities_when_the_master_is_killed(self) -> None:
        master, follower, _ = self.cluster.starting_with(self.cluster.master())
        # The Java client shuffles its hosts. It connects to the master, because the other host is down.
        follower.kill()
        shell = self.shell([master, follower], "secret")

        def logins() -> int:
            return [state for state, _, _ in shell.events()].count("SaslAuthenticated")

        wait_until(logins, "the login")
        self.cluster.heal()
        self.assertIn("Created", shell(f"create -e {self.path} hers auth::cdrwa"))
        # The shell prints the commas of an identity as `%2C`.
        rules = shell(f"getAcl {self.path}").replace("%2C", ",")
        self.assertTrue("'sasl,'ada" in rules and f"'x509,'{ADA}" in rules, rules)
        before = logins()
        master.kill()
        wait_until(lambda: logins() > before, "the next login")
        self.assertEqual(shell(f"get {self.path}"), "hers")

    def test_the_shell_is_told_that_its_password_is_wrong(self) -> None:
        shell = self.shell(self.cluster.servers, "wrong")
        wait_until(lambda: ("AuthFailed", "None", "null") in shell.events(), "the event AuthFailed")

    def test_the_shell_trusts_the_certificate_that_a_node_has_issued_itself(self) -> None:
        binary = self.only_for_tenure()
        subprocess.run([binary, "secret", "new", self.folder / "secret"], check=True, capture_output=True)
        authority = subprocess.check_output([binary, "secret", "authority", self.folder / "secret", "--cluster=test"])
        (self.folder / "derived.pem").write_bytes(authority)
        flags = [f"--secret={self.folder}/secret", f"--zookeeper-jaas={self.folder}/server.jaas"]
        cluster = self.enterContext(Cluster(binary, 1, Additions([*flags, "--zookeeper-tls=optional"])))
        cluster.heal()
        shell = self.shell(cluster.servers, "secret", "derived.pem")
        wait_until(lambda: ("SaslAuthenticated", "None", "null") in shell.events(), "the login")

    def test_a_strict_port_serves_only_certificates_of_its_authority(self) -> None:
        flags = [flag for flag in secured(self.folder).flags if not flag.endswith("=optional")]
        server = self.enterContext(Cluster(self.only_for_tenure(), 1, Additions(flags))).servers[0]
        server.start()
        self.started([server], "ada")
        once = {"connection_retry": {"max_tries": 0}}
        for name, settings, why in [
            ("forged", {}, "its certificate cannot be used"),
            ("ca", {}, "use a certificate that a CA has issued"),
            (None, {}, "sent no certificates"),
            (None, {"use_ssl": False}, "does not speak TLS"),
        ]:
            client = self.kazoo([server], name, **once, **settings)
            connected = client.start_async()
            wait_until(lambda why=why: why in server.log.read_text(), f"the line `{why}` in the log")
            self.assertFalse(connected.is_set() and client.connected)

    def test_an_import_keeps_the_rules_of_users_and_certificates(self) -> None:
        binary = self.only_for_tenure()
        old = self.enterContext(Cluster(None, 1, secured(self.folder)))
        old.heal()
        rules = [make_acl("sasl", "ada", all=True), make_acl("x509", ADA, read=True)]
        self.started(old.servers, "ada", "secret").create(self.path, b"hers", acl=rules)
        command = [binary, "--node", self.cluster.servers[0].http, "-o", "json", "import", "zookeeper"]
        command += [old.servers[0].address, self.path, "--sasl=ada:secret", f"--tls-ca={self.folder}/ca.crt"]
        command += [f"--tls-cert={self.folder}/bob.pem", f"--tls-key={self.folder}/bob.pem"]
        self.assertEqual(json.loads(subprocess.check_output(command, env=environment()))["znodes"], 1)
        self.assertEqual(self.started(self.cluster.servers, "ada").get_acls(self.path)[0], rules)
        self.assertRaises(NoAuthError, self.started(self.cluster.servers, None).get, self.path)

    def only_for_tenure(self) -> str:
        if not self.cluster.binary:
            self.skipTest("only for Tenure")
        return self.cluster.binary

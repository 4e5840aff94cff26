"""The content up to format 12, which exists once."""

from .node import until

COMMANDS = """\
kv put app/colour blue
kv put app/gone soon
kv del app/gone
counter add visits 5
queue push jobs a
queue push jobs b
once import -- true
submit tenure.echo '"hello"' --keep 720h --wait
submit tenure.unknown --queue
submit tenure.cancelled --queue --keep 720h
task cancel t3
quota 300MiB
limit set ceph --at-once 5
submit tenure.unknown --queue --in 720h --limit ceph
schedule add nightly --cron '0 2 * * *' -- true
schedule pause nightly
actor call demo.account ada '{"deposit":2}' --once first --keep 720h
actor send demo.account ada '{"withdraw":9}'
actor call demo.account ada '{"deposit":3}'
schedule add stuck --every 1s --needs gpu=yes -- true"""


def write(node):
    for line in COMMANDS.splitlines():
        node.run(line)
    vault = {"create": "vault", "container": True, "access": ["digest:ada:aGFzaA==:cdrwa"]}
    door = {"create": "door", "access": ["sasl:ada:r", "x509:CN=ada:w"]}
    node.call("tree", admin=True, steps=[vault, {"create": "vault/n-", "numbered": True}, door])
    until(lambda: any(problem["code"] == "schedule-skips" for problem in node.call("problems")["problems"]))

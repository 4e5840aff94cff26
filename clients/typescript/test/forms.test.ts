// Tests that need no node.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { USER_AGENT } from "../src/connections.ts";
import { parseToml } from "../src/toml.ts";
import { fromResponse } from "../src/values.ts";

test("a fencing token is never rounded", () => {
  assert.deepEqual(fromResponse('{"fence":9007199254740991}'), { fence: Number.MAX_SAFE_INTEGER });
  assert.throws(() => fromResponse('{"holders":[{"fence":9007199254740993}]}'), /does not fit/);
});

test("the contexts file is parsed or refused", () => {
  const text = `current = 'a' # "\n[contexts."a.b"]\nnodes = [\n "x#\\u00e9", 'y\\',\n]\nauthority = """\none\n"""`;
  const expected = { current: "a", contexts: { "a.b": { nodes: ["x#é", "y\\"], authority: "one\n" } } };
  assert.equal(JSON.stringify(parseToml(text)), JSON.stringify(expected));
  for (const wrong of ["a", "a = 1", 'a = "b', 'a = ["b"', "[a", 'a = "\\q"']) {
    assert.throws(() => parseToml(wrong), { code: "config" });
  }
});

test("the package has the version of the project", () => {
  const read = (path: string) => readFileSync(new URL(path, import.meta.url), "utf8");
  const { version } = JSON.parse(read("../package.json")) as { version: string };
  assert.equal(USER_AGENT, `tenure-node/${version}`);
  assert.equal(/^version = "(.*)"/m.exec(read("../../../Cargo.toml"))?.[1], version);
});

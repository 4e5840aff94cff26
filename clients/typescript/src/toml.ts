// Parses tables, strings and lists of strings, which is all of TOML that `tenure context` writes.

import { TenureError } from "./errors.ts";

type Table = Record<string, unknown>;

export function parseToml(text: string): Table {
  const tokens = [...text.matchAll(TOKEN)].map(([token]) => token).filter((token) => !token.startsWith("#"));
  const skip = (token: string) => tokens[0] === token && Boolean(tokens.shift());
  const root = Object.create(null) as Table;
  let table = root;
  while (tokens.length) {
    if (skip("[")) {
      table = root;
      do table = (table[key(tokens.shift())] ??= Object.create(null) as Table) as Table;
      while (skip("."));
      if (!skip("]")) throw invalid();
      continue;
    }
    const name = key(tokens.shift());
    if (!skip("=")) throw invalid();
    if (skip("[")) {
      const list: string[] = (table[name] = []);
      for (; !skip("]"); skip(",")) list.push(string(tokens.shift()));
    } else {
      table[name] = string(tokens.shift());
    }
  }
  return root;
}

function key(token = ""): string {
  return /^[\w-]+$/.test(token) ? token : string(token);
}

function string(token = ""): string {
  const [, quote, body] = /^("""|'''|"|')(?:\r?\n)?(.*)\1$/s.exec(token) ?? [];
  if (body === undefined) throw invalid();
  if (quote?.startsWith("'")) return body;
  return body.replace(/\\(u\p{AHex}{4}|U\p{AHex}{8}|.)/gsu, (_, code: string) => {
    const character = code.length > 1 ? String.fromCodePoint(parseInt(code.slice(1), 16)) : ESCAPES[code];
    if (character === undefined) throw invalid();
    return character;
  });
}

/** Returns an error that does not quote the file, which has tokens. */
function invalid(): TenureError {
  return new TenureError("the contexts file is not valid", { code: "config", hint: "correct it, or delete it" });
}

const TOKEN = /#[^\n]*|"""(?:[^\\]|\\.)*?"""|'''.*?'''|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'|[\w-]+|\S/gs;
const ESCAPES: Record<string, string> = { b: "\b", t: "\t", n: "\n", f: "\f", r: "\r", '"': '"', "\\": "\\" };

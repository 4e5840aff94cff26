// Finds the nodes and the credentials, in the order of the command line: the options, the environment, the saved
// context, the newest `tenure dev` that still runs, and 127.0.0.1:7480.

import { existsSync, globSync, readFileSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { masked, TenureError } from "./errors.ts";
import { parseToml } from "./toml.ts";

export interface PlaceOptions {
  /** The HTTP addresses of the nodes, as a list or separated by commas. The default is `TENURE_NODES`. */
  nodes?: string | readonly string[];
  /** The access token. The default is `TENURE_TOKEN`. */
  token?: string;
  /** The file with the cluster's CA certificate. The default is `TENURE_CA`. */
  ca?: string;
  /** The name of a context that `tenure context add` has saved. The default is the current one. */
  context?: string;
}

export interface Place {
  nodes: string[];
  token: string | undefined;
  /** Returns the CA certificates. It reads their file each time, because they change with the cluster's secret. */
  authority: () => string | undefined;
}

interface Context {
  nodes?: string[];
  token?: string;
  secret?: string;
  authority?: string;
  authority_file?: string;
}

export function find(options: PlaceOptions): Place {
  const { TENURE_NODES = "", TENURE_TOKEN = "", TENURE_CA = "" } = process.env;
  const named = addresses(options.nodes ?? (options.context ? "" : TENURE_NODES));
  const saved = options.context || !named.length ? savedContext(options.context) : {};
  if (saved.secret) throw unusable("the context uses the cluster's secret", "save one with --token-file and --ca");
  const nodes = [named, addresses(saved.nodes ?? [])].find((list) => list.length) ?? addresses(devNodes());
  if (nodes.some((node) => masked(node) !== node)) throw unusable("the address of a node contains a token");

  const token = [options.token, TENURE_TOKEN, saved.token].map((text) => text?.trim()).find(Boolean);
  if (token && !/^[!-~]+$/.test(token)) throw unusable("the token has a space or another invalid character");

  const ca = [options.ca, TENURE_CA].find(Boolean);
  const file = ca ? expanded(ca) : trusted(saved.authority_file);
  let pem = ca && file ? read(file) : saved.authority;
  // While the file is missing or empty, the last certificates stay in use.
  const authority = () => (pem = [file && existsSync(file) ? read(file) : "", pem].find(Boolean));
  return { nodes, token, authority };
}

function addresses(nodes: string | readonly string[]): string[] {
  const words = typeof nodes === "string" ? nodes.split(",") : nodes;
  const bare = words.map((word) => word.trim().replace(/^http:\/\/|\/+$/g, "")).filter(Boolean);
  return bare.map((node) => (node.startsWith("unix:") ? `unix:${expanded(node.slice("unix:".length))}` : node));
}

function savedContext(name: string | undefined): Context {
  const path = join(directory("XDG_CONFIG_HOME", ".config"), "context.toml");
  const mode = statSync(path, { throwIfNoEntry: false })?.mode;
  if (mode && mode & 0o077) throw unusable(`other users can read the tokens in ${path}`, `run \`chmod 600 ${path}\``);
  const file = (mode ? parseToml(read(path)) : {}) as { current?: string; contexts?: Record<string, Context> };
  name ??= file.current;
  const context = name === undefined ? {} : file.contexts?.[name];
  if (!context) throw unusable(`there is no context \`${String(name)}\``, "`tenure context ls` lists the contexts");
  return context;
}

function devNodes(): string[] {
  const cwd = directory("XDG_STATE_HOME", ".local/state");
  const running = globSync("context-*.json", { cwd }).flatMap((name) => {
    try {
      const { pid, nodes } = JSON.parse(read(join(cwd, name))) as { pid: number; nodes: string[] };
      process.kill(pid, 0);
      return [{ nodes, written: statSync(join(cwd, name)).mtimeMs }];
    } catch {
      return []; // That cluster has ended.
    }
  });
  return running.sort((one, other) => other.written - one.written)[0]?.nodes ?? ["127.0.0.1:7480"];
}

/** Returns the path of a context's CA file, if this user or root owns that file. */
function trusted(name: string | undefined): string | undefined {
  const owner = name ? statSync(expanded(name), { throwIfNoEntry: false })?.uid : undefined;
  return name && (owner === 0 || owner === process.geteuid?.()) ? expanded(name) : undefined;
}

function directory(variable: string, fallback: string): string {
  const { TENURE_CONTEXT: own, [variable]: base } = process.env;
  return own ? expanded(own) : join(base ? expanded(base) : join(homedir(), fallback), "tenure");
}

function expanded(path: string): string {
  return resolve(path.replace(/^~(?=\/|$)/, homedir));
}

function read(path: string): string {
  try {
    return readFileSync(path, "utf8").replace(/^\uFEFF/, "");
  } catch (error) {
    throw unusable(`cannot read ${path}: ${String(error)}`);
  }
}

function unusable(why: string, hint?: string): TenureError {
  return new TenureError(why, { code: "config", hint });
}

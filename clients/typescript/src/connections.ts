// One HTTP request to one node, on a pooled connection.

import * as http from "node:http";
import * as https from "node:https";
import { BlockList, isIP } from "node:net";
import type { TLSSocket } from "node:tls";
import { errorOf, type Problem, TenureError, Unavailable } from "./errors.ts";
import type { Place } from "./place.ts";

export interface Message {
  method: string;
  path: string;
  headers: Record<string, string>;
  body: Uint8Array | string | undefined;
  /** The time for which the node may be silent. */
  limitMs: number;
  signal: AbortSignal;
  /** True if the request must not keep the process alive. */
  isBackground: boolean;
}

export class Connections {
  readonly #place: Place;
  // A node closes a connection that has been idle for a minute.
  readonly #plain = new http.Agent({ keepAlive: true, timeout: 30_000 });
  readonly #encrypted = new https.Agent({ keepAlive: true, timeout: 30_000, rejectUnauthorized: true });
  readonly #targets = new Map<string, https.RequestOptions>();

  constructor(place: Place) {
    this.#place = place;
    for (const node of place.nodes) this.#targets.set(node, this.#target(node));
  }

  /** Returns a node's successful response, or throws a `TenureError`. */
  exchange(node: string, message: Message): Promise<{ headers: http.IncomingHttpHeaders; body: Buffer }> {
    const { method, path, signal } = message;
    const target = this.#targets.get(node);
    const headers = Object.assign({ "user-agent": USER_AGENT }, target?.headers, message.headers);
    return new Promise((resolve, reject) => {
      const request = (target?.agent === this.#encrypted ? https : http).request({ ...target, method, path, headers });
      const timer = setTimeout(() => request.destroy(new Error("no response in time")), message.limitMs);
      const abort = () => request.destroy(new Error("the request was aborted"));
      let isConnected = false;
      const fail = (error: Error) => {
        if (!(request.socket as Partial<TLSSocket> | null)?.authorizationError) {
          const maybeApplied = isConnected && method !== "GET";
          reject(new Unavailable(`${node}: ${error.message}`, { code: "unreachable", hint: HINT, maybeApplied }));
          return;
        }
        const why = `the certificate of ${node} was refused: ${error.message}`;
        const hint = "`ca` or TENURE_CA must name a file with the output of `tenure secret authority`";
        // Another try can succeed only if the file has new certificates.
        const ca = this.#place.authority();
        this.#targets.set(node, { ...target, ca });
        reject(ca === target?.ca ? new TenureError(why, { code: "config", hint }) : new Unavailable(why, UNREACHABLE));
      };
      signal.addEventListener("abort", abort);
      if (message.isBackground) timer.unref();
      request.on("error", fail).on("close", () => {
        clearTimeout(timer);
        signal.removeEventListener("abort", abort);
      });
      request.on("socket", (socket) => {
        if (message.isBackground) socket.unref();
        if (socket.connecting) socket.once("connect", () => (isConnected = true));
        else isConnected = true;
      });
      request.on("response", (response) => {
        const chunks: Buffer[] = [];
        response.on("error", fail).on("data", (chunk: Buffer) => {
          chunks.push(chunk);
          timer.refresh();
        });
        response.on("end", () => {
          const body = Buffer.concat(chunks);
          const error = failureOf(node, method, response, body);
          if (error) reject(error);
          else resolve({ headers: response.headers, body });
        });
      });
      request.end(message.body);
    });
  }

  close(): void {
    this.#plain.destroy();
    this.#encrypted.destroy();
  }

  /** Returns the options for a node. The token is sent only where no other machine can read it. */
  #target(node: string): https.RequestOptions {
    const headers = this.#place.token ? { authorization: `Bearer ${this.#place.token}` } : {};
    if (node.startsWith("unix:")) return { socketPath: node.slice("unix:".length), agent: this.#plain, headers };
    const [, scheme, name, port] = /^(https:\/\/)?([\w.-]+|\[[\w:.]+\])(?::(\d{1,5}))?$/.exec(node) ?? [];
    if (!name) throw new TenureError(`\`${node}\` is not of the form HOST:PORT`, { code: "config" });
    const host = name.replace(/[[\]]/g, "");
    const isLocal = host === "localhost" || LOOPBACK.check(host, isIP(host) === 6 ? "ipv6" : "ipv4");
    const ca = this.#place.authority();
    if (ca && (scheme || !isLocal)) return { host, port, ca, agent: this.#encrypted, headers };
    if (!scheme) return { host, port, agent: this.#plain, headers: isLocal ? headers : {} };
    throw new TenureError(`${node} uses HTTPS`, { code: "config", hint: "set `ca` or TENURE_CA" });
  }
}

/** Returns the error in a response. A proxy can send any status, so only the content proves that a node has sent it. */
function failureOf(node: string, method: string, response: http.IncomingMessage, body: Buffer): Error | undefined {
  const status = response.statusCode ?? 0;
  if (status < 300 && ("x-revision" in response.headers || (body[0] === 0x7b && body.includes('"tenure/v1"')))) return;
  try {
    if (status >= 400 && body.includes('"about:blank#')) return errorOf(JSON.parse(body.toString()) as Problem);
  } catch {
    // A proxy has changed the body.
  }
  const why = `a proxy at ${node} has responded with the status ${status}`;
  if ([413, 414, 431].includes(status)) return new TenureError(why, { code: "too-large" });
  const maybeApplied = method !== "GET" && ![401, 403, 407, 429, 511].includes(status);
  return new Unavailable(why, { ...UNREACHABLE, maybeApplied });
}

export const USER_AGENT = "tenure-node/0.11.0";
const UNREACHABLE = { code: "unreachable" };
const HINT = "is it running? `tenure dev` starts a cluster, and TENURE_NODES names one";
const LOOPBACK = new BlockList();
LOOPBACK.addSubnet("127.0.0.0", 8);
LOOPBACK.addAddress("::1", "ipv6");
